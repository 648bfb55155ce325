//! Alias for `--example bench -- rebalance`.

mod forward;

fn main() -> std::io::Result<()> {
    forward::to("rebalance")
}
