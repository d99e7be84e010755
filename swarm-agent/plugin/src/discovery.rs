//! Finds the files of socket plugins, in Docker's order.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// Where socket plugins are looked for. The default is nowhere.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Directories {
    /// The directory with `NAME.sock`.
    pub sockets: Option<PathBuf>,
    /// The directories with `NAME.spec` and `NAME.json`. An earlier one takes precedence.
    pub specs: Vec<PathBuf>,
}

/// What a plugin's file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Socket,
    /// A URL.
    Spec,
    /// A URL and the files for TLS.
    Json,
}

impl Format {
    const fn extension(self) -> &'static str {
        match self {
            Self::Socket => "sock",
            Self::Spec => "spec",
            Self::Json => "json",
        }
    }
}

/// The file of a plugin. It is not equal to one that has replaced it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PluginFile {
    pub(crate) path: PathBuf,
    pub(crate) format: Format,
    /// The inode, and its ctime in seconds and nanoseconds.
    version: (u64, i64, i64),
}

impl PluginFile {
    fn at(path: PathBuf, format: Format) -> Option<Self> {
        let found = fs::metadata(&path).ok()?;
        let fits = match format {
            Format::Socket => found.file_type().is_socket(),
            Format::Spec | Format::Json => found.is_file(),
        };
        fits.then(|| Self {
            path,
            format,
            version: (found.ino(), found.ctime(), found.ctime_nsec()),
        })
    }
}

impl Directories {
    /// The first file of the plugin. Each can also be in a subdirectory with the plugin's name.
    pub(crate) fn find(&self, name: &str) -> Option<PluginFile> {
        if name.contains('/') || matches!(name, "" | "." | "..") {
            return None;
        }
        let sockets = self.sockets.iter().map(|it| (it, Format::Socket));
        let specs = (self.specs.iter()).flat_map(|it| [(it, Format::Spec), (it, Format::Json)]);
        sockets.chain(specs).find_map(|(directory, format)| {
            let file = format!("{name}.{}", format.extension());
            PluginFile::at(directory.join(&file), format)
                .or_else(|| PluginFile::at(directory.join(name).join(&file), format))
        })
    }

    /// The files of all plugins, by name.
    pub(crate) fn scan(&self) -> BTreeMap<String, PluginFile> {
        let directories = self.sockets.iter().chain(&self.specs);
        let entries = directories.filter_map(|it| fs::read_dir(it).ok()).flatten();
        let names = entries.flatten().flat_map(|entry| {
            // The entry is the plugin's subdirectory, or its file.
            let name = entry.file_name();
            let stem = Path::new(&name).file_stem().unwrap_or_default().to_owned();
            [name, stem]
        });
        let names = names.filter_map(|name| name.into_string().ok());
        names
            .filter_map(|name| self.find(&name).map(|file| (name, file)))
            .collect()
    }
}
