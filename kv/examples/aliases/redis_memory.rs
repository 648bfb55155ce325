//! Alias for `--example bench -- memory`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("memory")
}
