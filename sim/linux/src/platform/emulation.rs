//! The hosts that only imitate Linux on x86-64, and lack some of what the supervisor needs.
//!
//! They are recognized only to explain a failure, so one that gains the missing features is not refused.

use std::fs;

use super::cpuid::host;

/// The date of the build that each version of gVisor reports.
const GVISOR_DATE: &str = "Sun Jan 10 15:06:54 PST 2016";

/// A host's description of itself.
struct Signs {
    /// The contents of `/proc/version` and `/proc/cpuinfo`.
    kernel: String,
    processors: String,
    /// The names of the processor and of the hypervisor, from CPUID.
    brand: String,
    hypervisor: String,
}

#[derive(Debug, PartialEq)]
enum Emulator {
    Gvisor,
    Rosetta,
    Qemu,
    /// The kernel runs on an ARM processor.
    Other,
}

fn text(words: &[u32]) -> String {
    words.iter().flat_map(|word| word.to_le_bytes()).map(char::from).collect()
}

impl Signs {
    fn read() -> Self {
        Self {
            kernel: fs::read_to_string("/proc/version").unwrap_or_default(),
            processors: fs::read_to_string("/proc/cpuinfo").unwrap_or_default(),
            brand: text(&host(0x8000_0002, 0)),
            hypervisor: text(&host(0x4000_0000, 0)[1..]),
        }
    }

    fn emulator(&self) -> Option<Emulator> {
        if self.kernel.contains(GVISOR_DATE) || self.kernel.contains("-gvisor") {
            Some(Emulator::Gvisor)
        } else if self.brand.contains("VirtualApple") {
            Some(Emulator::Rosetta)
        } else if self.hypervisor == "TCGTCGTCGTCG" && !self.has_processor_named("QEMU") {
            // QEMU can also emulate an entire machine, whose kernel sees the same processor and lacks nothing.
            Some(Emulator::Qemu)
        } else {
            self.processors.contains("CPU implementer").then_some(Emulator::Other)
        }
    }

    fn has_processor_named(&self, part: &str) -> bool {
        self.processors.lines().any(|line| line.starts_with("model name") && line.contains(part))
    }
}

/// Returns the sentences that name the emulator of this host and the remedy, if it has one.
pub(super) fn emulation_advice() -> Option<String> {
    let name = match Signs::read().emulator()? {
        Emulator::Gvisor => {
            return Some(
                "The cause is gVisor, which has only a part of Linux. Use another container runtime, such as runc, or a virtual machine".into(),
            );
        }
        Emulator::Rosetta => "Rosetta",
        Emulator::Qemu => "qemu-user",
        Emulator::Other => "an ARM machine",
    };
    Some(format!(
        "The cause is the emulation of x86-64 by {name}, under which one program cannot trace another. Use a machine with an x86-64 processor"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn emulator(kernel: &str, processors: &str, brand: &str, hypervisor: &str) -> Option<Emulator> {
        let [kernel, processors, brand, hypervisor] =
            [kernel, processors, brand, hypervisor].map(str::to_owned);
        Signs { kernel, processors, brand, hypervisor }.emulator()
    }

    #[test]
    fn emulator_is_recognized_by_its_signs() {
        let gvisor = "Linux version 4.4.0 #1 SMP Sun Jan 10 15:06:54 PST 2016";
        let arm = "CPU implementer\t: 0x61";

        assert_eq!(emulator(gvisor, "", "", ""), Some(Emulator::Gvisor));
        assert_eq!(emulator("", arm, "VirtualApple @ 2", ""), Some(Emulator::Rosetta));
        assert_eq!(emulator("", arm, "QEMU TCG CPU ver", "TCGTCGTCGTCG"), Some(Emulator::Qemu));
        assert_eq!(emulator("", arm, "", ""), Some(Emulator::Other));
    }

    #[test]
    fn virtual_machine_is_no_emulator() {
        assert_eq!(
            emulator("Linux version 6.1.0", "model name\t: AMD EPYC", "AMD EPYC", "KVMKVMKVM"),
            None
        );
        assert_eq!(
            emulator("", "model name\t: QEMU TCG CPU", "QEMU TCG CPU ver", "TCGTCGTCGTCG"),
            None
        );
    }
}
