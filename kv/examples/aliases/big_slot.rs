//! Alias for `--example bench -- hot-slot`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("hot-slot")
}
