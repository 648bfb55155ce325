//! Libraries for sockets, whose tests rely on a loopback interface that delivers within the sender's call.

use super::Project;

#[test]
#[ignore = "installs tornado; run by `cargo verify --long`"]
fn tornado_passes() {
    let Some(project) = Project::from_sdist("tornado", "6.5.7", &[], "rm -r tornado") else {
        return;
    };
    project.assert_passes_and_repeats(&["python", "-m", "unittest", "tornado.test.iostream_test"]);
}
