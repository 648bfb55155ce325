//! `init`: writes the example of the tutorial.

use std::{
    fs::{self, File},
    io::Write as _,
    path::Path,
};

use crate::text::{print, shell_word};

const FILES: [(&str, &str); 2] = [
    ("counter.toml", include_str!("../../examples/counter.toml")),
    ("counter.py", include_str!("../../examples/counter.py")),
];

pub(super) fn write(directory: &Path) -> Result<(), String> {
    let paths = FILES.map(|(name, _)| directory.join(name));
    let paths = paths.each_ref().map(|path| path.strip_prefix(".").unwrap_or(path));
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        let path = path.display();
        return Err(format!("{path} exists, so nothing was written; name another directory"));
    }

    for (path, (_, text)) in paths.iter().zip(FILES) {
        fs::create_dir_all(directory)
            .and_then(|()| File::create_new(path)?.write_all(text.as_bytes()))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }

    let [test, server] = paths.map(shell_word);
    print(&format!("wrote {test} and {server}, a server with one bug\nnext: orrery-sim run {test}"))
}
