//! Alias for `--example bench -- redis`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("redis")
}
