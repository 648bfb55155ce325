//! Alias for `--example bench -- shard-steps`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("shard-steps")
}
