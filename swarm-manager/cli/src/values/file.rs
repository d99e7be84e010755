//! `--secret NAME` and `--secret source=NAME,target=FILE,uid=0,gid=0,mode=0444`; `--config` has the
//! same form.

use swarm_api::container::spec::ReferenceFile;
use swarm_model::types::FileKind;

use super::{csv, go};

/// Reads one flag value: the name of the secret or config, and its file in the container.
pub(crate) fn parse(kind: FileKind, text: &str) -> Result<(String, ReferenceFile), String> {
    if text.is_empty() {
        return Err("EOF".to_owned());
    }
    let mut source = String::new();
    let mut file = ReferenceFile {
        name: String::new(),
        uid: "0".to_owned(),
        gid: "0".to_owned(),
        mode: 0o444,
    };
    let fields = csv::split(text)?;
    if let [name] = fields.as_slice()
        && !name.contains('=')
    {
        file.name.clone_from(name);
        return Ok((name.clone(), file));
    }
    for field in fields {
        let (key, value) = field
            .split_once('=')
            .filter(|(key, _)| !key.is_empty())
            .ok_or_else(|| format!("invalid field '{field}' must be a key=value pair"))?;
        match key.to_lowercase().as_str() {
            "source" | "src" => value.clone_into(&mut source),
            "target" => value.clone_into(&mut file.name),
            "uid" => value.clone_into(&mut file.uid),
            "gid" => value.clone_into(&mut file.gid),
            "mode" => {
                let mode = go::parse_uint(value, 32);
                let mode = mode.map_err(|reason| format!("invalid mode specified: {reason}"))?;
                file.mode = u32::try_from(mode).unwrap_or(u32::MAX);
            }
            _ => return Err(format!("invalid field in {} request: {key}", kind.name())),
        }
    }
    if source.is_empty() {
        return Err("source is required".to_owned());
    }
    if file.name.is_empty() {
        file.name.clone_from(&source);
    }
    Ok((source, file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_forms_name_a_file() {
        let file = |text| {
            let (source, file) = parse(FileKind::Secret, text).unwrap();
            let ReferenceFile {
                name,
                uid,
                gid,
                mode,
            } = file;
            format!("{source} {name} {uid}:{gid} {mode:o}")
        };
        assert_eq!(file("key"), "key key 0:0 444");
        assert_eq!(file("source=key"), "key key 0:0 444");
        assert_eq!(
            file("src=key,target=/etc/key,uid=33,gid=44,mode=0400"),
            "key /etc/key 33:44 400"
        );
    }
}
