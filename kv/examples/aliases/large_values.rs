//! Alias for `--example bench -- large-values`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("large-values")
}
