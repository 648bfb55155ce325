//! The variables that lines of Python or Java name, by which the two halves of a race are matched.
//!
//! A tracer sees lines, and not the objects that they use. So two lines count as using one variable if they spell the same name.

use litemap::LiteMap;

/// The keywords and the commonest built-in names of both languages.
const RESERVED: &str = "False None True and as assert async await boolean break case catch class cls continue def del do double elif else \
    except false final finally float for from if import in instanceof int is isinstance lambda len long new nonlocal global not null or pass \
    print raise range return self static str super switch synchronized this throw true try var void while with yield";

/// The use of a name on a line, from the weakest sign of a race.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NameUse {
    /// It is the name of a function or a method.
    Call,
    Read,
    /// One of its methods is called, which may change it.
    Receiver,
    Write,
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns a line without its comment, and without the contents of its strings.
fn code_of(text: &str) -> String {
    let mut code = String::new();
    let mut quote = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(_), '\\') => _ = letters.next(),
            (Some(open), _) => quote = (letter != open).then_some(open),
            (None, '"' | '\'') => quote = Some(letter),
            (None, '#') => break,
            (None, '/') if letters.as_str().starts_with("/ ") => break,
            (None, _) => code.push(letter),
        }
    }
    code
}

/// Classifies a name by the code that follows it.
fn usage_before(rest: &str) -> NameUse {
    // An element of a collection stands for the collection.
    let rest = match rest.strip_prefix('[').and_then(|inner| inner.split_once(']')) {
        Some((_, after)) => after,
        None => rest,
    };
    let rest = rest.trim_start();
    let after_operator = rest.strip_prefix(['+', '-', '*', '/', '|', '&', '^']).unwrap_or(rest);

    let is_assigned = after_operator.starts_with('=') && !after_operator.starts_with("==");
    if is_assigned || rest.starts_with("++") || rest.starts_with("--") {
        NameUse::Write
    } else if rest.starts_with('(') {
        NameUse::Call
    } else if rest
        .strip_prefix('.')
        .is_some_and(|method| method.trim_start_matches(is_word).starts_with('('))
    {
        NameUse::Receiver
    } else {
        NameUse::Read
    }
}

/// Returns the names on a line, each with its strongest use.
pub(crate) fn names_in(text: &str) -> LiteMap<String, NameUse> {
    let code = code_of(text);
    let mut names = LiteMap::new();
    let mut rest = code.as_str();
    while let Some(start) = rest.find(is_word) {
        let length = rest[start..].find(|letter| !is_word(letter)).unwrap_or(rest.len() - start);
        let name = &rest[start..start + length];
        let is_argument = rest[..start].trim_end().ends_with(['(', ',']);
        rest = &rest[start + length..];

        let is_reserved = RESERVED.split_whitespace().any(|word| word == name);
        let is_keyword_argument = is_argument && rest.starts_with('=') && !rest.starts_with("==");
        if !is_reserved
            && !is_keyword_argument
            && !name.starts_with(|letter: char| letter.is_numeric())
        {
            let usage = names.entry(name.to_owned()).or_insert(NameUse::Call);
            *usage = usage_before(rest).max(*usage);
        }
    }
    names
}

/// Returns whether a line of Python may call a function or wait, which is where CPython lets another thread take its lock.
pub(crate) fn may_call(text: &str) -> bool {
    let code = code_of(text);
    let mut words = code.split(|letter| !is_word(letter));
    code.contains('(')
        || words.any(|word| ["with", "for", "await", "yield", "import"].contains(&word))
}

/// Returns the name to which a line assigns, unless that is an attribute or an element.
fn assigned_name(text: &str) -> Option<String> {
    let code = code_of(text);
    let (target, _) = code.split_once(" = ")?;
    let name = target.split_whitespace().next_back()?;
    name.chars().all(is_word).then(|| name.into())
}

/// The use of one name within a [`Window`].
struct Variable {
    weight: u32,
    strongest: NameUse,
    /// Whether its first use assigns to the name itself.
    begins_assigned: bool,
    /// Whether it is then read, as the copy of a shared value is. Each thread has its own.
    is_temporary: bool,
}

/// The names around the line before which a thread stalls.
#[derive(Default)]
pub(crate) struct Window(LiteMap<String, Variable>);

impl Window {
    /// Adds the next line. A name that is used both before and after the stall is the likeliest subject of a race, so weights add up.
    pub(crate) fn add(&mut self, text: &str, weight: u32) {
        let assigned = assigned_name(text);
        for (name, usage) in names_in(text) {
            let begins_assigned = assigned.as_ref() == Some(&name);
            let new =
                Variable { weight: 0, strongest: usage, begins_assigned, is_temporary: false };
            let variable = self.0.entry(name).or_insert(new);

            variable.weight += weight;
            variable.strongest = usage.max(variable.strongest);
            variable.is_temporary |= variable.begins_assigned && usage == NameUse::Read;
        }
    }

    /// Returns how likely another thread's line is the other half of the race, and the name that shows that best.
    pub(crate) fn compare(&self, text: &str) -> Option<(u32, String)> {
        let score = |(name, usage): (String, NameUse)| {
            let Variable { weight, strongest, is_temporary, .. } = *self.0.get(&name)?;
            let factor = match (usage, strongest) {
                (NameUse::Call, _) | (_, NameUse::Call) => return None,
                _ if is_temporary => 1,
                (NameUse::Write, _) => 4,
                (NameUse::Receiver, _) | (NameUse::Read, NameUse::Write) => 3,
                (NameUse::Read, NameUse::Receiver) => 2,
                (NameUse::Read, NameUse::Read) => 1,
            };
            Some((weight * factor, name))
        };
        names_in(text).into_iter().filter_map(score).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_their_uses_without_keywords_strings_or_comments() {
        let names = names_in(r#"self.free[key] += pool.take("a \" b", size == 3, end=0)  # c = 1"#);
        let expected = [
            ("free", NameUse::Write),
            ("key", NameUse::Read),
            ("pool", NameUse::Receiver),
            ("size", NameUse::Read),
            ("take", NameUse::Call),
        ];
        assert_eq!(
            names,
            expected.into_iter().map(|(name, usage)| (name.to_owned(), usage)).collect()
        );
    }

    #[test]
    fn write_to_the_checked_variable_outranks_its_read() {
        let mut window = Window::default();
        window.add("if (!closed) {", 2);
        window.add("log.add(entry);", 3);

        let [write, read, other] = ["closed = true;", "return closed;", "queue.add(item);"]
            .map(|text| window.compare(text));
        assert_eq!(write.as_ref().unwrap().1, "closed");
        assert!(write > read, "{write:?} {read:?}");
        assert_eq!(other, None);
    }

    #[test]
    fn shared_variable_outranks_its_local_copy() {
        for lines in [
            ["int seen = count;", "count = seen + 1;"],
            ["seen = self.count", "self.count = add(seen)"],
        ] {
            let mut window = Window::default();
            window.add(lines[0], 2);
            window.add(lines[1], 3);

            for line in lines {
                assert_eq!(window.compare(line).unwrap().1, "count", "{line}");
            }
        }
    }

    #[test]
    fn only_a_call_or_a_wait_lets_the_lock_change_hands() {
        assert!(may_call("with lock:"));
        assert!(may_call("total = add(total)"));
        assert!(!may_call("self.total = before + 1  # see add()"));
    }
}
