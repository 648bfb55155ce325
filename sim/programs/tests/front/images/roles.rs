//! A role that is an image, under faults.

use super::with_small;

/// Saves a setting in `/etc`, and replaces a file of the image on the way.
fn settings_test(sync: &str) -> String {
    format!(
        r#"
        [[role]]
        name = "app"
        image = "small.tar"
        user = "root:staff"
        command = ["sleep", "infinity"]
        setup = [["sh", "-c", "echo 0 > /etc/setting; rm /usr/bin/tac; chown app /etc/setting"]]

        [workload]
        name = "register"
        [client.tool]
        requests.read = ["cat", "/etc/setting"]
        requests.write = ["sh", "-c", 'echo "$1" > /etc/new && {sync} /etc/new && mv /etc/new /etc/setting && {sync} /etc', "sh", "{{value}}"]

        [[check]]
        name = "the set-up lasts"
        command = ["sh", "-c", 'test ! -e /usr/bin/tac && test "$(id -g)" = 50']
        [budget]
        shrink_runs = 0
        "#
    )
}

#[test]
fn power_failure_reaches_the_root_of_an_image() {
    let Some(directory) = with_small() else { return };
    directory.write("test.toml", settings_test("true"));
    directory.assert_violates("linearizability", "read");

    directory.write("fixed.toml", settings_test("sync"));
    directory.run("run fixed.toml --seeds 4").assert_passes_with("4 seeds passed");
}

#[test]
fn keys_of_an_image_need_one() {
    let Some(directory) = with_small() else { return };
    let test = |keys: &str| {
        format!("[[role]]\nname = 'app'\n{keys}\n[[check]]\nname = 'ok'\ncommand = ['true']")
    };

    for (keys, expected) in [
        ("command = ['sleep', '9']\nuser = 'app'", "`user` needs an image"),
        ("image = 'small.tar'\nupgrade = 'sh'", "an image cannot have an `upgrade`"),
        ("image = 'small.tar'\nentrypoint = []", "no entrypoint and no command"),
        ("image = 'small.tar'\nmounts = { '/a' = 'missing' }", "cannot read"),
        ("image = 'other.tar'", "test.toml:3: the image other.tar"),
    ] {
        directory.write("test.toml", test(keys));
        directory.run("run test.toml").assert_error(expected);
    }
}
