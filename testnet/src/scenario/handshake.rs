//! Checks that a hub rejects TLS clients without hybrid key exchange.

use std::process::Command;

use anyhow::{Result, bail};

use crate::process::capture_output;
use crate::topology::HubSite;

/// Returns the error from `openssl s_client`, or `None` if OpenSSL is not installed.
pub(crate) fn check_classical_client_is_refused(site: &HubSite) -> Result<Option<String>> {
    let Some(version) = query_openssl_version() else { return Ok(None) };

    let mut client = Command::new("openssl");
    client.args(["s_client", "-brief", "-tls1_3", "-groups", "X25519:P-256:P-384:P-521"]);
    client.args(["-connect", &format!("127.0.0.1:{}", site.port)]).stdin(std::process::Stdio::null());
    let answer = capture_output(&mut client)?;

    let text = format!("{}{}", String::from_utf8_lossy(&answer.stdout), String::from_utf8_lossy(&answer.stderr));
    if answer.status.success() || text.contains("CONNECTION ESTABLISHED") {
        bail!("a classical TLS client completed a handshake with {}:\n{text}", site.name);
    }
    if text.contains("connect:errno=") {
        bail!("the classical TLS client did not reach {}:\n{text}", site.name);
    }

    Ok(Some(format!("{version}: {}", extract_error_reason(&text).unwrap_or("no handshake"))))
}

/// The name and version of `openssl`, or `None` if it cannot be run.
fn query_openssl_version() -> Option<String> {
    let output = capture_output(Command::new("openssl").arg("version")).ok()?;
    Some(String::from_utf8_lossy(&output.stdout).split_whitespace().take(2).collect::<Vec<_>>().join(" "))
}

/// The reason of the first error in OpenSSL's output.
fn extract_error_reason(output: &str) -> Option<&str> {
    // `error:0A000410:SSL routines:ssl3_read_bytes:sslv3 alert handshake failure:../ssl/..`: the reason is field 4.
    output.lines().find_map(|line| line.split_once("error:")?.1.split(':').nth(3))
}
