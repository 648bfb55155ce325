//! Alias for `--example bench -- disk`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("disk")
}
