//! The HTTP endpoint of a simulated server, which has none. The simulation reads the same state from INFO.

use std::sync::Arc;

use anyhow::{Result, ensure};

use crate::server::{platform::TcpListener, state::ProcessState};

/// Fails if there is an address.
pub async fn bind(address: Option<&str>) -> Result<Option<TcpListener>> {
    ensure!(address.is_none(), "a simulated server has no HTTP endpoint");
    Ok(None)
}

/// Returns at once.
pub async fn serve(_: Arc<ProcessState>, _: Option<TcpListener>) {}
