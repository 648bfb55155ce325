//! The roles that a program can have, and the check of its options.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use harness::{
    Role, Spec,
    guest::{Duties, ProgramTraits, Vocabulary},
    workload::Requests,
};
use sim_history::operations::{NamedWorkload, vocabulary::JsonVocabulary};
use sim_image::host::executable::Executable;
use sim_linux::launch::{
    assertions::Catalog, recipe::Readiness, setup::Disks, target::UNSUPPORTED,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Program, ProgramNode, Restart};
use crate::{
    instance::{
        RoleProgram,
        driver::Route,
        entrance::Entrance,
        task::{Definition, TaskBody, with_test_timeout},
    },
    protocol::{Exchange, Protocol, Tool},
    search::SEARCH,
    web::{
        exploration::Exploration,
        workload::{WebLoad, WebVocabulary},
    },
};

/// The maximum number of a role's set-up steps, and that of its actions, checks and test commands.
const MAX_COMMANDS: usize = 100;

/// Making a role.
impl Program {
    /// Makes a role to which the harness sends no requests. Other nodes reach it over the network.
    pub fn role(self, name: &str, sizes: RangeInclusive<u32>) -> Role<ProgramNode> {
        self.into_role(name, sizes, Entrance::None, None)
    }

    /// Makes a role that serves the workload's requests on a TCP port.
    pub fn serving<P: Protocol>(
        mut self,
        name: &str,
        sizes: RangeInclusive<u32>,
        port: u16,
        protocol: P,
    ) -> Role<ProgramNode<Requests<P::Workload>>> {
        self.recipe.readiness.get_or_insert(Readiness::Listening(port));
        self.with_protocol(name, sizes, protocol, Route::Port(port))
    }

    /// Makes a role of clients, which read requests from their standard input, and write replies to their standard output. They
    /// never crash.
    pub fn client<P: Protocol>(
        self,
        name: &str,
        sizes: RangeInclusive<u32>,
        protocol: P,
    ) -> Role<ProgramNode<Requests<P::Workload>>> {
        self.with_protocol(name, sizes, protocol, Route::Pipes).reliable()
    }

    fn with_protocol<P: Protocol>(
        self,
        name: &str,
        sizes: RangeInclusive<u32>,
        protocol: P,
        route: Route,
    ) -> Role<ProgramNode<Requests<P::Workload>>> {
        let protocol = Arc::new(protocol);
        let vocabulary = vocabulary_of(protocol.clone());
        self.into_role(name, sizes, Entrance::Protocol(protocol, route), Some(vocabulary))
    }

    /// Makes a role whose nodes run a command of a tool for each request.
    pub fn running<W: NamedWorkload>(
        mut self,
        name: &str,
        sizes: RangeInclusive<u32>,
        tool: Tool<W>,
    ) -> Role<ProgramNode<Requests<W>>> {
        self.recipe.commands.extend(tool.lines());
        let tool = Arc::new(tool);
        let shared = tool.clone();
        let can_send = Box::new(move |request: &W::Request| shared.line_of(request).is_some());
        let vocabulary = JsonVocabulary::<W> { call: W::call, result: W::result, can_send };
        self.into_role(name, sizes, Entrance::Tool(tool), Some(Arc::new(vocabulary)))
    }

    /// Makes a role from whose machines the requests of a web load leave, to its own ports and to those of other roles.
    pub(crate) fn browsing(
        self,
        name: &str,
        sizes: RangeInclusive<u32>,
        load: WebLoad,
    ) -> Role<ProgramNode<Requests<WebLoad>>> {
        let vocabulary = Arc::new(WebVocabulary::new(load.clone()));
        self.into_role(name, sizes, Entrance::Web(Arc::new(load)), Some(vocabulary))
    }

    /// Declares that its cluster ends with a role of [`exploring`](Self::exploring).
    pub(crate) fn explored(mut self) -> Self {
        self.is_explored = true;
        self
    }

    /// Makes a role of one node, which is ready once it has explored the others.
    pub(crate) fn exploring(self, name: &str, exploration: Arc<Exploration>) -> Role<ProgramNode> {
        self.into_role(name, 1..=1, Entrance::Web(exploration), None)
    }

    pub(crate) fn has_tasks(&self) -> bool {
        !self.tasks.is_empty()
    }

    fn has_program(&self) -> bool {
        self.executable.is_some() || self.image.is_some()
    }

    fn is_job(&self) -> bool {
        matches!(self.restart, Some(Restart::Never | Restart::OnFailure))
    }

    fn into_role<S: Spec>(
        mut self,
        name: &str,
        sizes: RangeInclusive<u32>,
        entrance: Entrance<S>,
        vocabulary: Option<Arc<dyn Vocabulary>>,
    ) -> Role<ProgramNode<S>> {
        if matches!(entrance, Entrance::Protocol(..)) && (!self.has_program() || self.is_job()) {
            self = self.with_mistake(
                "it takes the requests, so it needs a command that keeps running".into(),
            );
        }

        let mut duties = Duties::default();
        duties.after = self.after.clone();
        duties.vocabulary = vocabulary;
        duties.has_no_server = !self.has_program() || self.is_job() || self.is_driver;
        duties.host_names = self.host_names.clone();
        duties.image = self.image.as_ref().map(|settings| settings.image.digest.clone());
        duties.gaps = self.gaps.clone();
        duties.error_without_assertions = self.error_without_assertions.clone();
        duties.holds_load = self.is_job()
            || self.recipe.awaits_set_up
            || self.recipe.service.ports.is_some()
            || matches!(self.recipe.readiness, Some(Readiness::Probe(_) | Readiness::Announced));

        if let Some(health) = self.recipe.health.as_ref().filter(|_| !self.is_job()) {
            self.tasks.insert(0, Definition::health(name, health.limit));
        }
        self.recipe.may_finish &= self.tasks.is_empty() && matches!(entrance, Entrance::None);
        if self.must_keep_running && self.recipe.health.is_none() {
            self.tasks.insert(0, Definition::stability(name));
        }

        // A builder cannot fail, so the role carries a mistake until the simulation runs.
        let mut tasks = BTreeMap::new();
        let resolved =
            self.resolve_tasks(&mut duties, &mut tasks).and_then(|()| self.resolve_all());
        let traits = ProgramTraits {
            fingerprint: resolved.clone().unwrap_or(0),
            has_upgrade: self.upgrade.is_some(),
            is_client: entrance.is_client(),
            mistake: resolved.err(),
        };

        let mut role = Role::new(name, sizes).program(traits, &SEARCH).duties(duties);
        if self.is_job() {
            role = role.reliable();
        }
        let further = self.replicas.into_iter().map(|replica| replica.recipe);
        role.config(RoleProgram {
            recipes: [self.recipe].into_iter().chain(further).map(Arc::new).collect(),
            entrance,
            tasks,
            disks: Disks::new(self.is_explored),
            assertions: Catalog::default(),
        })
    }

    fn resolve_tasks(
        &mut self,
        duties: &mut Duties,
        bodies: &mut BTreeMap<String, TaskBody>,
    ) -> Result<(), String> {
        if self.tasks.len().max(self.recipe.setup.len()) > MAX_COMMANDS {
            return Err(format!(
                "a role has at most {MAX_COMMANDS} set-up steps, and as many actions, checks and test commands"
            ));
        }

        for definition in &self.tasks {
            let (task, body) = definition.resolve(self.file_system())?;
            if let TaskBody::Command(line) = &body {
                self.recipe.commands.push(line.clone());
            }
            if bodies.insert(definition.name.clone(), body).is_some() {
                return Err(format!(
                    "two of its actions or checks have the name {:?}",
                    definition.name
                ));
            }
            duties.tasks.push(with_test_timeout(task, self.test_timeout)?);
        }
        Ok(())
    }

    /// Resolves its own program and those of its replicas, and returns a hash of all.
    fn resolve_all(&mut self) -> Result<u64, String> {
        let mut fingerprint = self.resolve()?;
        for replica in &mut self.replicas {
            // The role has added these to its first program alone.
            replica.recipe.accepts_assertions = self.recipe.accepts_assertions;
            replica.recipe.may_finish &= self.recipe.may_finish;
            if let Some(Readiness::Listening(port)) = self.recipe.readiness {
                replica.recipe.readiness.get_or_insert(Readiness::Listening(port));
            }
            fingerprint = xxh3_64_with_seed(&replica.resolve()?.to_le_bytes(), fingerprint);
        }
        Ok(fingerprint)
    }

    /// Finds the executables, and returns a hash of them, the commands and the files.
    fn resolve(&mut self) -> Result<u64, String> {
        if self.mistake.is_none() {
            self.resolve_image()?;
        }
        if self.is_test && self.mistake.is_none() {
            self.resolve_test()?;
        }
        if self.is_job() && (self.mistake.is_none() || self.executable.is_some()) {
            self.resolve_job()?;
        }
        if let Some(mistake) = UNSUPPORTED.map(String::from).or(self.mistake.take()) {
            return Err(mistake);
        }
        self.recipe.validate()?;
        self.recipe.allows_exit |= self.restart == Some(Restart::Always);

        if self.image.is_some() {
            self.recipe.executable = self.executable.as_ref().map(|it| it.to_string_lossy().into());
            return Ok(self.recipe.fingerprint(&()));
        }

        let executable = self.executable.as_deref().map(Executable::find).transpose()?;
        let upgrade = self.upgrade.as_deref().map(Executable::find).transpose()?;
        let hashes =
            (executable.as_ref().map_or(0, |it| it.hash), upgrade.as_ref().map(|it| it.hash));
        self.recipe.executable = executable.map(|it| it.path);
        self.recipe.upgrade = upgrade.map(|it| it.path);
        Ok(self.recipe.fingerprint(&hashes))
    }

    /// Removes its executable, and returns that with its arguments.
    fn take_words(&mut self) -> Option<Vec<String>> {
        let executable = self.executable.take()?.to_string_lossy().into_owned();
        Some([vec![executable], self.recipe.arguments.clone()].concat())
    }

    /// Turns the program into the command that an idle node runs as the test.
    fn resolve_test(&mut self) -> Result<(), String> {
        if self.restart.is_some() || self.recipe.readiness.is_some() {
            return Err(
                "it is the test, so it takes neither `restart` nor a sign of readiness".into()
            );
        }

        let words = self.take_words().expect("its image has given it one");
        self.recipe.service.test = self.add_command("the test", words);
        Ok(())
    }

    /// Turns the program into the command whose success makes an idle node ready.
    fn resolve_job(&mut self) -> Result<(), String> {
        self.recipe.readiness.take_if(|readiness| matches!(readiness, Readiness::Healthy));
        if self.mistake.is_none()
            && (self.recipe.readiness.is_some()
                || self.recipe.allows_exit
                || self.upgrade.is_some())
        {
            return Err("a job is ready when it has exited, so it takes no other sign of readiness, `allows_exit` or `upgrade`".into());
        }

        let words = self.take_words().ok_or("a job needs a command")?;
        let is_retried = self.restart == Some(Restart::OnFailure);
        self.recipe.readiness = self
            .add_command("the job", words)
            .map(|command| Readiness::Job { command, is_retried });
        Ok(())
    }
}

fn vocabulary_of<P: Protocol>(protocol: Arc<P>) -> Arc<dyn Vocabulary> {
    Arc::new(JsonVocabulary::<P::Workload> {
        call: P::describe_request,
        result: P::describe_response,
        can_send: Box::new(move |request| protocol.encode(&Exchange::new(request)).is_some()),
    })
}
