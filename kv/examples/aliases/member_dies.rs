//! Alias for `--example bench -- failover`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("failover")
}
