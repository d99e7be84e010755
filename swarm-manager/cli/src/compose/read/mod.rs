//! Reads stack files. Each goes through these steps: YAML, variables, shapes and long forms, paths,
//! `include`, `extends`. Later files are then merged into earlier ones.

pub(crate) mod dotenv;
pub(crate) mod interpolate;
mod merge;
mod paths;
mod shape;
mod upload;
mod yaml;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf, absolute};
use std::rc::Rc;

use shape::Shaper;

use super::limits::{self, Size};
use super::node::{Data, Node, Problem, quoted};
use super::{Document, ReadFile, Variables, ports, schema};
use crate::values::input::{self, MAX_TEXT};

/// What the values of a file are relative to.
#[derive(Debug, Clone)]
struct Scope {
    directory: PathBuf,
    variables: Rc<Variables>,
}

/// The documents of a file, as they are written.
#[derive(Debug, Clone)]
struct File {
    /// The path without symbolic links.
    identity: PathBuf,
    documents: Rc<[Node]>,
}

/// Reads files, and those that they name.
#[derive(Debug)]
pub(crate) struct Loader {
    variables: Rc<Variables>,
    read: ReadFile,
    /// The name of an uploaded file, which takes the place of standard input.
    upload: Option<String>,
    /// Messages name files relative to this directory.
    current: PathBuf,
    files: BTreeMap<PathBuf, File>,
    /// The files that are being read, each included by the one before.
    open: Vec<PathBuf>,
    documents: usize,
    shaper: Shaper,
    /// Each step that can multiply its input counts for itself: the files, their aliases, and their
    /// uses with variables.
    on_disk: Size,
    parsed: Size,
    expanded: Size,
}

impl Loader {
    /// `read` is the only access to the content of files.
    pub(crate) fn new(variables: Variables, interpolates: bool, read: ReadFile) -> Self {
        Self {
            variables: Rc::new(variables),
            read,
            upload: None,
            current: absolute(".").unwrap_or_default(),
            files: BTreeMap::new(),
            open: Vec::new(),
            documents: 0,
            shaper: Shaper {
                has_variables: !interpolates,
                ..Shaper::default()
            },
            on_disk: Size::default(),
            parsed: Size::default(),
            expanded: Size::default(),
        }
    }

    /// The loader of a file that reads nothing of this host. `variables` are all that it can use.
    pub(crate) fn of_upload(name: &str, variables: Variables) -> Self {
        let read: ReadFile = |path, _| Err(format!("cannot open {}", path.display()));
        Self {
            upload: Some(if name.is_empty() { "stack.yml" } else { name }.to_owned()),
            ..Self::new(variables, true, read)
        }
    }

    /// Merges each file into the ones before it. `-` is standard input. Relative paths begin where
    /// the first file is.
    pub(crate) fn load(
        mut self,
        names: &[String],
        input: &mut dyn Read,
    ) -> Result<Document, String> {
        let missing = "Specify a Compose file (with --compose-file)";
        let first = input::clean(&self.current.join(names.first().ok_or(missing)?));
        let scope = Scope {
            directory: first.parent().unwrap_or(&first).to_owned(),
            variables: Rc::clone(&self.variables),
        };
        let mut layers = Vec::new();
        for name in names {
            let file = if name == "-" {
                let name = &self.upload.clone().unwrap_or_else(|| "stdin".to_owned());
                let text = input::decode(name, &input::limited(name, &mut *input, MAX_TEXT)?)?;
                self.parse(name, PathBuf::new(), &text)?
            } else {
                self.file(Path::new(name))?
            };
            self.add_layers(&file, &scope, &mut layers)?;
        }
        let names = self.upload.unwrap_or_else(|| names.join(", "));
        let mut root = merged(layers).ok_or_else(|| format!("{names} is empty"))?;
        merge::remove_resets(&mut root);
        root.members_mut("services").for_each(|(_, it)| finish(it));
        ports::settle(&mut root)?;
        Ok(Document {
            root,
            notes: self.shaper.notes,
            variables: self.variables,
            read: self.read,
        })
    }

    fn shown(&self, path: &Path) -> String {
        let relative = path.strip_prefix(&self.current).unwrap_or(path);
        relative.display().to_string()
    }

    fn text(&mut self, path: &Path) -> Result<String, String> {
        let bytes = (self.read)(path, MAX_TEXT)?;
        self.on_disk.add(1, bytes.len())?;
        input::decode(&self.shown(path), &bytes)
    }

    fn file(&mut self, path: &Path) -> Result<File, String> {
        if let Some(file) = self.files.get(path) {
            return Ok(file.clone());
        }
        let text = self.text(path)?;
        // A pipe has no such path.
        let identity = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let file = self.parse(&self.shown(path), identity, &text)?;
        self.files.insert(path.to_owned(), file.clone());
        Ok(file)
    }

    fn parse(&mut self, name: &str, identity: PathBuf, text: &str) -> Result<File, String> {
        let documents = yaml::parse(name, text, &mut self.parsed)?.into();
        Ok(File {
            identity,
            documents,
        })
    }

    /// Adds the documents of a file, each on top of those that it includes.
    fn add_layers(
        &mut self,
        file: &File,
        scope: &Scope,
        layers: &mut Vec<Node>,
    ) -> Result<(), Problem> {
        self.open.push(file.identity.clone());
        for written in file.documents.iter() {
            let document = self.document(written, file, scope);
            layers.extend(document.map_err(|problem| problem.at(&[]))?);
        }
        self.open.pop();
        Ok(())
    }

    fn document(
        &mut self,
        written: &Node,
        file: &File,
        scope: &Scope,
    ) -> Result<Option<Node>, Problem> {
        self.documents += 1;
        if self.documents > limits::DOCUMENTS {
            return Err(written.problem(format!(
                "the stack has too many files: the limit is {}, and a file counts each time that it is included",
                limits::DOCUMENTS
            )));
        }
        let document = self.interpolated(written, scope)?;
        let mut document = self.shaper.read(&document, &schema::FILE)?;
        if self.upload.is_some() {
            upload::check(&document, &scope.variables)?;
        }
        let mut layers = Vec::new();
        for (index, entry) in document.items("include").iter().enumerate() {
            let included = self.include(entry, scope, &mut layers);
            included.map_err(|problem| problem.within(index).within("include"))?;
        }
        document.remove("include");
        for kind in ["secrets", "configs"] {
            for (_, object) in document.members_mut(kind) {
                self.make_absolute(object, "file", scope);
            }
        }
        for (name, service) in document.members_mut("services") {
            let mut users = vec![(file.identity.clone(), name.clone())];
            let completed = self.complete(service, file, scope, &mut users);
            completed.map_err(|problem| problem.at(&["services", name]))?;
        }
        layers.push(document);
        Ok(merged(layers))
    }

    /// A value with its variables replaced, and its aliases counted.
    fn interpolated(&mut self, node: &Node, scope: &Scope) -> Result<Node, Problem> {
        let mut node = node.clone();
        let is_replaced = |text: &&str| text.contains('$') || text.len() > limits::VALUE;
        if let Some(text) = node.text().filter(is_replaced)
            && !self.shaper.has_variables
        {
            let counted = self.expanded.add(0, text.len());
            let is_upload = self.upload.is_some();
            let text =
                counted.and_then(|()| interpolate::replace(text, &scope.variables, is_upload));
            let text = text.map_err(|text| node.problem(text))?;
            node = node.with(Data::Scalar(text.into()));
        }
        let names = node.map().into_iter().flatten().map(|(name, _)| name.len());
        let bytes = node.text().map_or_else(|| names.sum(), str::len);
        let counted = self.expanded.add(1, bytes);
        counted.map_err(|text| node.problem(text))?;
        if node.text().is_some() {
            return Ok(node);
        }
        node.try_map(|inner| self.interpolated(inner, scope))
    }

    /// A scope with the variables that an entry of `include` adds.
    fn with_env_files(&mut self, entry: &Node, outer: &Scope) -> Result<Scope, Problem> {
        let mut scope = outer.clone();
        for user in entry.items("env_file") {
            let path = outer.path(user.text().unwrap_or_default());
            let parse = |text: &str| dotenv::parse(text, &scope.variables);
            for entry in self.env_file(user, &path, parse)? {
                if let Some(value) = entry.value
                    && !outer.variables.contains_key(&entry.name)
                {
                    Rc::make_mut(&mut scope.variables).insert(entry.name, value);
                }
            }
        }
        Ok(scope)
    }

    /// Adds the files of an entry of `include`.
    fn include(
        &mut self,
        entry: &Node,
        outer: &Scope,
        layers: &mut Vec<Node>,
    ) -> Result<(), Problem> {
        let unreplaced = entry.get("path").unwrap_or(entry).text();
        if let Some(path) = unreplaced {
            let text = format!("cannot include {} without interpolation", quoted(path));
            return Err(entry.problem(text));
        }
        let mut scope = self.with_env_files(entry, outer)?;
        let path_of = |node: &Node| outer.path(node.text().unwrap_or_default());
        for user in entry.items("path") {
            let path = path_of(user);
            let file = self.file(&path).map_err(|text| user.problem(text))?;
            if self.open.contains(&file.identity) {
                let shown = self.shown(&path);
                return Err(user.problem(format!("{shown} includes or extends itself")));
            }
            if self.open.len() > limits::DEPTH {
                return Err(user.problem(limits::too_deep("includes are")));
            }
            scope.directory = match entry.get("project_directory") {
                Some(directory) => path_of(directory),
                None => path.parent().unwrap_or(&path).to_owned(),
            };
            self.add_layers(&file, &scope, layers)?;
        }
        Ok(())
    }

    /// Resolves the paths of a service, and puts it on top of the one that it extends. `users` ends
    /// with the service itself, after those that extend it.
    fn complete(
        &mut self,
        service: &mut Node,
        file: &File,
        scope: &Scope,
        users: &mut Vec<(PathBuf, String)>,
    ) -> Result<(), Problem> {
        self.resolve_paths(service, scope)?;
        let Some(extends) = service.remove("extends").filter(|it| !it.is_reset()) else {
            return Ok(());
        };
        let base = self.base(&extends, file.clone(), scope.clone(), users);
        let mut base = base.map_err(|problem| problem.within("extends"))?;
        let replaces = std::mem::take(&mut service.replaces);
        merge::merge(&mut base, service, "");
        (service.data, service.replaces) = (base.data, replaces);
        Ok(())
    }

    /// The service that `extends` names. Other services of its file are not read.
    fn base(
        &mut self,
        extends: &Node,
        mut file: File,
        mut scope: Scope,
        users: &mut Vec<(PathBuf, String)>,
    ) -> Result<Node, Problem> {
        if let Some(other) = extends.get("file").and_then(Node::text) {
            let path = scope.path(other);
            file = self.file(&path).map_err(|text| extends.problem(text))?;
            path.parent()
                .unwrap_or(&path)
                .clone_into(&mut scope.directory);
        }
        let name = extends.field("service");
        let user = (file.identity.clone(), name.clone());
        let named = |what| extends.problem(format!("service {} {what}", quoted(&name)));
        if users.contains(&user) {
            return Err(named("includes or extends itself"));
        }
        if users.len() > limits::DEPTH {
            return Err(extends.problem(limits::too_deep("extends is")));
        }
        users.push(user);
        let mut documents = file.documents.iter().rev();
        let written = documents.find_map(|document| document.get("services")?.get(&name));
        let written = written.ok_or_else(|| named("not found"))?;
        let base = self.interpolated(written, &scope).and_then(|base| {
            let mut base = self.shaper.named(&base, &schema::SERVICE)?;
            self.complete(&mut base, &file, &scope, users)?;
            Ok(base)
        });
        base.map_err(|problem| problem.at(&["services", &name]))
    }
}

fn merged(layers: Vec<Node>) -> Option<Node> {
    layers.into_iter().reduce(|mut base, over| {
        merge::merge(&mut base, &over, "");
        base
    })
}

/// Gives a merged service the forms that Docker's client reads.
fn finish(service: &mut Node) {
    // This is the last step, because a later file can reset `environment` or `env_file` and keep
    // the other.
    if service.get("env_file").is_some_and(|it| it.map().is_some())
        && let Some(mut all) = service.remove("env_file")
    {
        for (name, value) in service.members("environment") {
            all.set(name, value.clone());
        }
        service.set("environment", all);
    }
    let mut hosts = Vec::new();
    for (name, addresses) in service.members("extra_hosts") {
        for address in addresses.one_or_more() {
            let bare = address.text().unwrap_or_default().trim_matches(['[', ']']);
            hosts.push(address.scalar(format!("{name}:{bare}")));
        }
    }
    let given = service.get_mut("extra_hosts");
    if let Some(node) = given.filter(|it| it.map().is_some()) {
        *node = node.with(Data::List(hosts));
    }
}
