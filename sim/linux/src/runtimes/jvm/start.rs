//! The start of a JVM: the option that adds the agent, and the agent's connection.

use std::net::{Ipv4Addr, SocketAddr};

use libc::SOCK_STREAM;
use nix::errno::Errno;

use super::{
    classes::Files as _,
    debugger::Debugger,
    traced::{TracedJvm, TracedJvms},
};
use crate::{
    abi::{Address, Fd, OFlag, PathPtr, UserPtr},
    kernel::{routines::files::paths::LastLink, socket::state::Socket, state::Kernel},
    races::state::Races,
    stacks::{files::read_source, threads::Stacks},
};

/// The address to which the agent connects. No socket listens there, so it takes no port from the program.
const DEBUGGER: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(127, 79, 82, 1)), 1);
/// The variables from which a JVM takes further options.
const OPTION_VARIABLES: [&str; 3] = ["JAVA_TOOL_OPTIONS=", "JDK_JAVA_OPTIONS=", "_JAVA_OPTIONS="];
/// The parts of the options with which a JVM refuses the agent: it has one already, or writes an archive of classes.
const CONFLICTS: [&str; 7] = [
    "-agentlib:jdwp",
    "-Xrunjdwp",
    "libjdwp.so",
    "-Xshare:dump",
    "-XX:ArchiveClassesAtExit",
    "-XX:+AutoCreateSharedArchive",
    "-XX:AOT",
];

const UNKNOWN: &str =
    "has a Java whose lines get no stalls: it is older than 11, or lacks the module jdk.jdwp.agent";
const CONFLICT: &str = "has a Java whose lines get no stalls: its options name a debugging agent or an archive of classes";

impl TracedJvms {
    /// Returns the arguments with which the current process executes a program: with the agent, if that is `java` and lines are traced.
    pub(crate) fn add_agent(
        &mut self,
        kernel: &mut Kernel,
        stacks: &mut Stacks,
        races: &mut Races,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
    ) -> Result<UserPtr<PathPtr>, Errno> {
        let process = kernel.threads.process_id();
        self.0.remove(&process);
        stacks.traced_jvms.remove(&process);

        // A command beside a server is a client or a check.
        if !races.lines.are_traced || kernel.threads.process().command.is_some() {
            return Ok(arguments);
        }
        let location = kernel.resolve(Fd::WORKING_DIRECTORY, path, LastLink::Follow);
        let path = location.map(|location| location.absolute()).unwrap_or_default();
        let Some(home) = path.strip_suffix("/bin/java") else { return Ok(arguments) };

        let [agent, transport] =
            ["jdwp", "dt_socket"].map(|name| format!("{home}/lib/lib{name}.so"));
        if !kernel.is_file(&agent) || !kernel.is_file(&transport) {
            kernel.recorder.report(UNKNOWN);
            return Ok(arguments);
        }

        // Test runners turn their timeouts off if they find `-agentlib:jdwp`.
        let option = format!("-agentpath:{agent}=transport=dt_socket,address={DEBUGGER}");
        let mut words = load_words(kernel, arguments)?;

        // A JVM may pass its own options on to a child.
        words.retain(|(_, word)| !word.ends_with(&format!("address={DEBUGGER}")));
        let Some(((_, name), options)) = words.split_first() else { return Ok(arguments) };
        let (pointers, options): (Vec<_>, Vec<_>) = options.iter().cloned().unzip();
        if has_conflict(kernel, &options, environment)? {
            kernel.recorder.report(CONFLICT);
            return kernel.store_strings(std::slice::from_ref(name), &pointers);
        }

        let paths = options.iter().flat_map(|word| word.split([':', '=']));
        let paths = paths.filter(|path| !path.is_empty() && !path.starts_with('-'));
        let debugger = Debugger::new(paths.map(String::from).collect());
        self.0.insert(process, TracedJvm::new(debugger, process));
        stacks.traced_jvms.insert(process);
        races.lines.has_tracer = true;
        kernel.store_strings(&[name.clone(), option], &pointers)
    }

    /// Connects a socket of the current process to its debugger, if that has this address. Returns whether it has.
    pub(crate) fn connect_agent(
        &mut self,
        kernel: &mut Kernel,
        fd: Fd,
        address: &Address,
    ) -> Result<bool, Errno> {
        let process = kernel.threads.process_id();
        let is_debugger = matches!(address, Address::Internet(target)
            if target.ip().to_canonical() == DEBUGGER.ip() && target.port() == DEBUGGER.port());
        if !is_debugger || self.0.get(&process).is_none_or(|jvm| jvm.socket.is_some()) {
            return Ok(false);
        }

        // Unlike TCP, such a pair has no delay and no fault.
        let [own, of_agent] = Socket::pair(SOCK_STREAM, kernel.threads.sender());
        let temporary = kernel.install(of_agent, OFlag::O_RDWR)?;
        kernel.close(fd)?;
        kernel.duplicate(temporary, true, fd)?;
        kernel.close(temporary)?;
        self.0.get_mut(&process).expect("it is traced").socket = Some(own);
        Ok(true)
    }
}

/// Reads a list of `execve`. A word that is longer than a path, such as a large class path, counts as empty.
fn load_words(
    kernel: &mut Kernel,
    list: UserPtr<PathPtr>,
) -> Result<Vec<(PathPtr, String)>, Errno> {
    let pointers = kernel.load_pointers(list)?.into_iter();
    Ok(pointers.map(|pointer| (pointer, kernel.load_path(pointer).unwrap_or_default())).collect())
}

fn has_conflict(
    kernel: &mut Kernel,
    options: &[String],
    environment: UserPtr<PathPtr>,
) -> Result<bool, Errno> {
    let mut words = options.to_vec();
    for (_, variable) in load_words(kernel, environment)? {
        let value = OPTION_VARIABLES.iter().find_map(|name| variable.strip_prefix(name));
        words.extend(value.unwrap_or_default().split_whitespace().map(String::from));
    }

    let mut texts = words.clone();
    for word in &words {
        let file = word.strip_prefix('@').or(word.strip_prefix("-XX:VMOptionsFile="));
        let location = file
            .and_then(|file| kernel.resolve(Fd::WORKING_DIRECTORY, file, LastLink::Follow).ok());
        texts.extend(
            location.and_then(|location| read_source(&kernel.namespace, &location.absolute())),
        );
    }
    Ok(texts.iter().any(|text| CONFLICTS.iter().any(|conflict| text.contains(conflict))))
}
