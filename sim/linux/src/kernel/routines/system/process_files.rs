//! The directories of processes and threads in `/proc`.

use harness::guest::ROOT;
use libc::{S_IFREG, S_IFSOCK};

use super::{
    process_status::{ProcessText, Task, TaskId},
    system_files::{SystemFile, directory},
};
use crate::{
    abi::{Fd, Id, OFlag},
    kernel::{
        descriptors::Descriptor,
        file::{description::Description, device::Device, pidfd::PidFd},
        memory::{
            areas::joined_maps,
            usage::{detailed_maps, summed_maps},
        },
        state::Kernel,
    },
};

/// The names that every user may read.
const PUBLIC_NAMES: [&str; 10] = [
    "cgroup",
    "cmdline",
    "comm",
    "limits",
    "mountinfo",
    "mounts",
    "oom_score_adj",
    "stat",
    "statm",
    "status",
];
/// The names that show a process's program, memory and files, and so are only for its own user.
const PRIVATE_NAMES: [&str; 9] =
    ["cwd", "environ", "exe", "fd", "fdinfo", "maps", "root", "smaps", "smaps_rollup"];

/// The suffix that turns the path of a descriptor's link into that of its open file. No other resolved path has a `.`.
pub(crate) const BEHIND_LINK: &str = "/.";

/// Returns the link of a descriptor. If that leads to a path, opening it opens the file again.
fn link_of(description: &Description) -> Option<SystemFile> {
    match description.path() {
        Ok(Some(path)) => return Some(SystemFile::Link(path)),
        Ok(None) => {}
        Err(_) => {
            let path = description.dentry().and_then(|dentry| dentry.last_path());
            let path = path.as_deref().or(description.first_path()).unwrap_or("/");
            return Some(SystemFile::DescriptorLink(format!("{path} (deleted)")));
        }
    }

    let status = description.status().ok()?;
    let text = match (description.first_path(), description.file().anonymous_name()) {
        (Some(path), _) if status.kind() == S_IFREG => return Some(SystemFile::Link(path.into())),
        (Some(device), _) => device.into(),
        (None, Some(name)) => format!("anon_inode:{name}"),
        (None, None) if status.kind() == S_IFSOCK => format!("socket:[{}]", status.number()),
        // The node's log stands for the pipe that a container's runtime would give it.
        (None, None) => format!("pipe:[{}]", status.number()),
    };
    Some(SystemFile::DescriptorLink(text))
}

impl Task<'_> {
    /// Formats `maps`, with the paths that the program knows in place of the host's.
    fn maps(&self) -> Option<String> {
        let namespace = &self.kernel.namespace;
        let translate = |line: &str| {
            let (fields, path) = line.split_at(line.find('/').unwrap_or(line.len()));
            let start = line.split('-').next().and_then(|hex| u64::from_str_radix(hex, 16).ok());
            let of_copy = start.filter(|_| path.starts_with("/memfd:"));

            match (of_copy.and_then(|start| self.process.memory.path_at(start)), namespace.mounts())
            {
                (Some(own), _) => format!("{fields}{own}\n"),
                (None, Some(mounts)) => format!("{fields}{}\n", mounts.mapped_path(path)),
                (None, None) => format!("{fields}{}\n", namespace.aliases().shown(path)),
            }
        };
        let maps: String = self.thread?.tracee.mappings()?.lines().map(translate).collect();
        if self.kernel.has_branched { joined_maps(&maps) } else { Some(maps) }
    }
}

impl Kernel {
    /// Formats a file of `fdinfo`. Libraries find the process of a pidfd there.
    fn describe_descriptor(&self, descriptor: &Descriptor) -> String {
        let Descriptor { description, closes_on_exec } = descriptor;
        let mut flags = description.flags();
        flags.set(OFlag::O_CLOEXEC, *closes_on_exec);
        let mut text = format!("pos:\t{}\nflags:\t0{:o}\n", description.offset(), flags.bits());

        if let Some(id) = description.downcast::<PidFd>().map(|pidfd| pidfd.process()) {
            let shown = self.threads.visible_process(id).map_or(-1, |_| i64::from(id));
            text += &format!("Pid:\t{shown}\nNSpid:\t{shown}\n");
        }
        text
    }

    /// Returns a file of the directory of a process or a thread.
    pub(crate) fn process_file(&self, id: Id, name: &str) -> Option<SystemFile> {
        let Some(rest) = name.strip_prefix("task/") else {
            return self.task_file(TaskId { id, is_thread: false }, name);
        };

        let (sibling, name) = rest.split_once('/').unwrap_or((rest, ""));
        let siblings = Task::find(self, TaskId { id, is_thread: false })?.siblings();
        let id = sibling.parse().ok().filter(|id| siblings.contains(id))?;
        self.task_file(TaskId { id, is_thread: true }, name).filter(|_| name != "task")
    }

    fn task_file(&self, id: TaskId, name: &str) -> Option<SystemFile> {
        let task = Task::find(self, id)?;
        let generated = |format| SystemFile::ProcessText(ProcessText { task: id, format });

        Some(match name {
            "" => {
                let own_name = if id.is_thread { "children" } else { "task" };
                directory(PUBLIC_NAMES.into_iter().chain(PRIVATE_NAMES).chain([own_name]))
            }
            "children" if id.is_thread => generated(|task| {
                let children = task.kernel.threads.children_of(task.process_id, task.id);
                Some(children.iter().map(|child| format!("{child} ")).collect())
            }),
            "task" => directory(task.siblings()),
            "comm" => SystemFile::ThreadName(task.id, format!("{}\n", task.attributes.name)),
            "limits" => SystemFile::Text(task.limits()),
            "oom_score_adj" => SystemFile::Text("0\n".into()),

            "stat" => generated(|task| Some(task.stat())),
            "statm" => generated(|task| Some(task.statm())),
            "status" => generated(|task| Some(task.status())),

            // Every process is in the root of the unified hierarchy, which is not mounted.
            "cgroup" => SystemFile::Text("0::/\n".into()),
            "mounts" => SystemFile::Link("/proc/mounts".into()),
            "mountinfo" => SystemFile::Text(match self.namespace.mounts() {
                Some(mounts) => mounts.details(),
                None => format!(
                    "1 1 0:3 / / ro - ext4 /dev/sda ro\n2 1 0:1 / {ROOT} rw - ext4 /dev/sdb rw\n"
                ),
            }),

            _ if task.thread.is_some() => self.program_file(&task, id, name)?,
            _ if task.process.is_running() => self.init_file(name)?,

            // A zombie has neither memory nor files.
            "cmdline" | "environ" | "maps" | "smaps" | "smaps_rollup" => {
                SystemFile::Text(String::new())
            }
            "fd" | "fdinfo" => SystemFile::Directory(Vec::new()),
            _ => return None,
        })
    }

    /// Returns a file that only a process with a program has.
    fn program_file(&self, task: &Task<'_>, id: TaskId, name: &str) -> Option<SystemFile> {
        let process = task.process;
        let generated = |format| SystemFile::ProcessText(ProcessText { task: id, format });

        if let Some(rest) = name.strip_prefix("fd/") {
            let fd = rest.strip_suffix(BEHIND_LINK).unwrap_or(rest);
            let description = &process.descriptors.get(Fd(fd.parse().ok()?)).ok()?.description;
            if fd == rest {
                return link_of(description);
            }
            return Some(SystemFile::Descriptor(description.clone()));
        }

        if let Some(fd) = name.strip_prefix("fdinfo/") {
            let descriptor = process.descriptors.get(Fd(fd.parse().ok()?)).ok()?;
            return Some(SystemFile::Text(self.describe_descriptor(descriptor)));
        }

        Some(match name {
            "root" => SystemFile::Link("/".into()),
            "fd" | "fdinfo" => directory(process.descriptors.iter().map(|(fd, _)| fd.0)),
            "exe" => SystemFile::Link(process.memory.program().executable.clone()),
            "cwd" => SystemFile::Link(process.directory.absolute().ok()?),

            "cmdline" => generated(|task| task.thread?.tracee.command_line()),
            "environ" => generated(|task| task.thread?.tracee.environment()),
            "maps" => generated(|task| task.maps()),
            "smaps" => {
                generated(|task| Some(detailed_maps(&task.maps()?, task.kernel.memory_bytes)))
            }
            "smaps_rollup" => {
                generated(|task| Some(summed_maps(&task.maps()?, task.kernel.memory_bytes)))
            }
            _ => return None,
        })
    }

    /// Returns such a file of an init that is not part of the program. That belongs to root.
    fn init_file(&self, name: &str) -> Option<SystemFile> {
        match name {
            "cmdline" => Some(SystemFile::Text("/sbin/init\0".into())),
            // The processes of a container reach its log through these.
            "fd/1" | "fd/2" if self.namespace.mounts().is_some() => {
                Some(SystemFile::Device(Device::Log))
            }
            _ => PRIVATE_NAMES.contains(&name.split('/').next()?).then_some(SystemFile::Forbidden),
        }
    }
}
