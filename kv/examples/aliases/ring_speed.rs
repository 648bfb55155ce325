//! Alias for `--example bench -- ring`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("ring")
}
