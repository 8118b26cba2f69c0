//! The headers in which a reverse proxy names the client. The input is the value of the header.
#![no_main]

#[path = "../../../crates/platform/gateway/src/limits/proxies.rs"]
mod proxies;
mod seeds;

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderValue};
use libfuzzer_sys::fuzz_target;
use proxies::TrustedProxies;

const SEEDS: [&str; 2] =
    ["192.0.2.1, [2001:db8::1]:443, 10.0.0.2", r#"for="[2001:db8::1]";proto=https, For=10.0.0.2:80"#];

fuzz_target!(init: seeds::write("forwarded", &SEEDS.map(Vec::from)), |data: &[u8]| {
    let Ok(value) = HeaderValue::from_bytes(data) else { return };
    let proxies = TrustedProxies::new(&["10.0.0.0/8".parse().expect("a network")]);
    let stranger = IpAddr::from([198, 51, 100, 7]);

    for name in ["forwarded", "x-forwarded-for"] {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.clone());
        proxies.find_client_address(IpAddr::from([10, 0, 0, 1]), &headers);
        assert_eq!(proxies.find_client_address(stranger, &headers), stranger, "a stranger has chosen its address");
    }
});
