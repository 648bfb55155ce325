//! Alias for `--example bench -- fsync`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("fsync")
}
