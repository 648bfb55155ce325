//! The scripts of a simulated server, which has no Lua. A script is a list of commands, one on each line, in which `KEY`
//! stands for the declared key. Its reply is that of the last one, which must be an integer.

use crate::resp::codec::{
    args::OwnedArgs,
    reply::{self, Dialect},
    reply_parser::RespValue,
};

/// Runs the work inline, because it takes no simulated time.
pub async fn on_script_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    Some(work())
}

/// Accepts any source.
pub fn compile_script(_: &[u8]) -> Result<(), String> {
    Ok(())
}

/// Runs the commands.
pub(in crate::server) fn run_script(
    source: &[u8],
    (key, _): (Option<&[u8]>, &OwnedArgs),
    _: Dialect,
    call: &mut dyn FnMut(&OwnedArgs) -> RespValue,
    _: &dyn Fn(&OwnedArgs) -> Result<bool, String>,
) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    for line in source.split(|byte| *byte == b'\n') {
        let words = line
            .split(|byte| *byte == b' ')
            .map(|word| key.filter(|_| word == b"KEY").unwrap_or(word));
        out.clear();
        match call(&OwnedArgs::new(words)) {
            RespValue::Error(error) => return Err(error),
            RespValue::Number(number) => reply::signed(&mut out, number),
            _ => reply::simple(&mut out, "OK"),
        }
    }
    Ok(out)
}
