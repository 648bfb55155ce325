//! The first line of a script that lets `env` find its interpreter.

const ENV_PATHS: [&str; 2] = ["/usr/bin/env", "/bin/env"];

/// The options of `env` whose value is the next word.
const OPTIONS_WITH_VALUE: [&str; 4] = ["-u", "--unset", "-C", "--chdir"];

/// The parts of `#!/usr/bin/env NAME`, or of `#!/usr/bin/env -S SETTINGS NAME ARGUMENTS`.
pub(crate) struct EnvLine {
    /// The words that must precede the interpreter: `env` with its options and variables, if it has any.
    pub(super) prefix: Vec<String>,
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
}

impl EnvLine {
    /// Parses the start of a file. Returns `None` if the search for its interpreter must be left to the script itself.
    pub(super) fn parse(start: &[u8]) -> Option<Self> {
        let line = start.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
        let (env, argument) = str::from_utf8(line).ok()?.trim().split_once([' ', '\t'])?;
        if !ENV_PATHS.contains(&env) {
            return None;
        }

        // Linux passes the rest of the line as one argument.
        let argument = argument.trim_start();
        if let Some(text) =
            ["-S", "--split-string="].iter().find_map(|it| argument.strip_prefix(it))
        {
            return Self::split(env, text);
        }
        let is_name = !argument.contains([' ', '\t']) && !argument.starts_with('-');
        is_name.then(|| Self { prefix: Vec::new(), name: argument.into(), arguments: Vec::new() })
    }

    fn split(env: &str, text: &str) -> Option<Self> {
        let mut words = Vec::new();
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let (word, after) = first_word(rest);
            let is_value = words.last().is_some_and(|last| OPTIONS_WITH_VALUE.contains(last));
            if !is_value && !word.starts_with('-') && !word.contains('=') {
                break;
            }
            words.push(word);
            rest = after.trim_start();
        }

        // `env` has its own escapes and variables. It still expands those of its settings, but nothing would expand later ones.
        if rest.contains(['\\', '$']) || words.iter().any(|word| word.starts_with("PATH=")) {
            return None;
        }
        let mut command = shlex::split(rest)?.into_iter();
        let name = command.next().filter(|name| !name.contains('/'))?;

        let prefix = if words.is_empty() {
            Vec::new()
        } else {
            vec![env.into(), "-S".into(), words.join(" ")]
        };
        Some(Self { prefix, name, arguments: command.collect() })
    }
}

/// Splits a text at its first blank outside quotes.
fn first_word(text: &str) -> (&str, &str) {
    let mut quote = None;
    for (at, character) in text.char_indices() {
        match (quote, character) {
            (None, ' ' | '\t') => return text.split_at(at),
            (None, '"' | '\'') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            _ => {}
        }
    }
    (text, "")
}
