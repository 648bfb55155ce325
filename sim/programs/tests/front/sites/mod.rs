//! The identity of sites, and their numbers in saved scenarios.

use super::{command::Directory, search::compiled};

const TEST: &str = r#"role = [{ name = "receiver", command = ["./program", "receive"] }, { name = "reporter", command = ["./program"] }]
check = [{ name = "nothing", command = ["true"] }]
faults.without = ["long outage"]
"#;

fn reporter() -> Option<Directory> {
    let directory = compiled(include_str!("reporter.c"))?;
    directory.write("test.toml", TEST);
    Some(directory)
}

#[test]
fn sites_ignore_temporary_names_ids_and_the_content_of_long_messages() {
    let Some(directory) = reporter() else { return };
    let summary = directory.run("run test.toml --seeds 1").exits_with(0).stdout;

    // The programs have about 26 sites. Each of the three kinds of random letters would add over 100.
    let line = summary.lines().find(|line| line.contains("sites in the programs")).expect(&summary);
    let sites: u32 = line.split_whitespace().nth(6).unwrap().parse().unwrap();
    assert!((15..40).contains(&sites), "{line}");
}

#[test]
fn stored_scenarios_of_revisions_4_and_5_reach_all_their_sites() {
    let Some(directory) = reporter() else { return };

    for sample in [include_str!("revision-4.ron"), include_str!("revision-5.ron")] {
        directory.write("saved.ron", sample);
        directory.run("replay test.toml saved.ron --log log").exits_with(0);

        let kills = directory.read("log").matches("fault begins: Kill").count();
        assert_eq!(kills, sample.matches("AtSite").count(), "{sample}");
    }
}

#[test]
fn sites_of_revision_4_need_the_setting_literal_sites() {
    let Some(directory) = reporter() else { return };
    let sample = include_str!("revision-4.ron");

    // Under the current numbering the faults find no site, which is no pass.
    directory.write("saved.ron", sample.replace("revision: 4", "revision: 5"));
    directory.run("replay test.toml saved.ron").exits_with(2);

    directory.edit("saved.ron", "revision: 5", "revision: 5, literal_sites: true");
    directory.run("replay test.toml saved.ron").exits_with(0);
}
