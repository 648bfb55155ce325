//! The options of `orrery serve` against `settings.txt`, from which the simulation draws them.

use std::collections::BTreeMap;

use source_checks::documents::read;

/// Returns the name of each option, with its attribute.
fn options() -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    for file in ["options", "security"] {
        let source = read(&format!("kv/src/cli/node/config/{file}.rs"));
        for declaration in source.split("#[arg(").skip(1) {
            let (attribute, rest) = declaration.split_once(")]\n").unwrap();
            let (field, _) = rest.split_once(':').unwrap();
            let name = field.split_whitespace().last().unwrap();
            options.insert(name.replace('_', "-"), attribute.to_owned());
        }
    }
    options
}

#[test]
fn every_setting_is_drawn_or_exempt() {
    let mut options = options();
    for line in
        read("sim/store/src/scenario/settings.txt").lines().filter(|it| !it.starts_with('#'))
    {
        let words = Vec::from_iter(line.split(' '));
        for name in words[0].split(',') {
            let attribute = options.remove(name).unwrap_or_else(|| panic!("no option --{name}"));
            match words[1..] {
                ["range", min, max] => {
                    let forms = [format!("({min:?}, {max:?},"), format!("({min}..={max})")];
                    let is_equal = forms.iter().any(|form| attribute.contains(form));
                    assert!(is_equal, "--{name} accepts another range: {attribute}");
                }
                ["drawn" | "exempt", _, ..] => {}
                _ => panic!("invalid line in settings.txt: {line}"),
            }
        }
    }
    assert!(options.is_empty(), "add these to settings.txt: {:?}", options.keys());
}
