//! Alias for `--example bench -- log-storm`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("log-storm")
}
