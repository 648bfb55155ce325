//! All members restart with a password, which is also the secret of their peers. Then strangers ask to join.
//!
//! Invariant: the members serve together again, and a process without their secret does not become one of them.

use std::fs;

use kv::server::{Options, Settings, Start};
use sim_engine::Violation;

use super::{expect, process::DrillProcess, violated};
use crate::servers::{
    Run,
    checks::require,
    client::reply_parser::Reply,
    cluster::{client_address, peer_address},
    coverage::Sometimes,
};

const PASSWORD: &str = "the password";
/// The machine of the strangers, which no member uses.
const STRANGER: u32 = 1_000;

impl Run<'_> {
    /// `settings` are those of every member. None of them may be running.
    pub(super) async fn admit_only_peers(&self, settings: &[Settings]) -> Result<(), Violation> {
        let data = settings[0].data.as_ref().expect("the drill needs a disk");
        let with_password = |password: &str| {
            let file = data.with_extension(password);
            fs::write(&file, password).expect("the temporary directory is writable");
            let mut options = Options::default();
            options.password_file = Some(file);
            options
        };

        let start = |(node, settings): (u32, &Settings)| {
            DrillProcess::start(&self.network, node, settings.clone(), with_password(PASSWORD))
        };
        let _members: Vec<_> = (1..).zip(settings).map(start).collect();
        self.recorder.narrate("fault", "all members restart with a password".to_string());
        expect(async || {
            let replies = self.replies(1, &[vec!["AUTH", PASSWORD], vec!["PING"]]).await?;
            require(replies[1] == Reply::Simple("PONG".into()), || {
                format!("members with one password do not serve: {replies:?}")
            })
        })
        .await?;

        let stranger = Settings {
            client: client_address(STRANGER),
            peer: peer_address(STRANGER),
            advertise_client: client_address(STRANGER),
            advertise_peer: peer_address(STRANGER),
            start: Start::Join { members: vec![settings[0].advertise_peer.clone()] },
            data: None,
            ..settings[0].clone()
        };
        for options in [Options::default(), with_password("a guess")] {
            let process = DrillProcess::start(&self.network, STRANGER, stranger.clone(), options);
            let is_gone = async || require(!process.is_running(), String::new);
            expect(is_gone).await.map_err(|_| {
                violated("open peer port: a process without the secret is not refused".into())
            })?;
        }

        self.recorder.once(Sometimes::StrangerRefused);
        Ok(())
    }
}
