//! Finds the server, its proxy and the credentials. Where the crate `kube` and kubectl differ, it follows kubectl.

use std::{env, net::IpAddr};

use axum::http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use kube::{
    Config,
    config::{KubeConfigOptions, Kubeconfig},
};

use crate::{Failure, with_causes};

/// The first one that is not empty counts.
const NO_PROXY: [&str; 2] = ["NO_PROXY", "no_proxy"];

/// Merges the files of `KUBECONFIG` that exist. Without that variable, it reads the default file.
pub(crate) fn read() -> Result<Kubeconfig, Failure> {
    let list = env::var_os("KUBECONFIG").unwrap_or_default();
    let mut files = env::split_paths(&list).filter(|file| !matches!(file.try_exists(), Ok(false))).peekable();
    if files.peek().is_none() {
        // Its error names the missing file.
        return Ok(Kubeconfig::read()?);
    }
    Ok(files.try_fold(Kubeconfig::default(), |all, file| all.merge(Kubeconfig::read_from(file)?))?)
}

/// The settings of a context. Without one, those of the pod's service account.
pub(crate) async fn settings(context: Option<String>) -> Result<Config, Failure> {
    let Some(context) = context else {
        return Config::incluster().map_err(|error| {
            let why = read().err().map_or_else(|| "the kubeconfig has no current context".to_owned(), |error| with_causes(&*error));
            format!("{why}; and there is no service account: {}", with_causes(&error)).into()
        });
    };
    let kubeconfig = read()?;
    let own_proxy = proxy_of(&kubeconfig, &context).map(str::parse::<Uri>);
    let options = KubeConfigOptions { context: Some(context), ..KubeConfigOptions::default() };
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &options).await?;
    let no_proxy = NO_PROXY.iter().filter_map(|name| env::var(name).ok()).find(|list| !list.is_empty()).unwrap_or_default();
    config.proxy_url = match (own_proxy, config.proxy_url.take()) {
        (Some(own), _) => Some(own?),
        (None, _) if is_direct(&config.cluster_url, &no_proxy) => None,
        (None, Some(proxy)) if proxy.scheme().is_none() => Some(format!("http://{proxy}").parse()?),
        (None, proxy) => proxy,
    };
    Ok(config)
}

/// The `proxy-url` of a context's cluster. It counts whatever the environment says.
fn proxy_of<'k>(kubeconfig: &'k Kubeconfig, context: &str) -> Option<&'k str> {
    let context = kubeconfig.contexts.iter().find(|named| named.name == context)?.context.as_ref()?;
    let cluster = kubeconfig.clusters.iter().find(|named| named.name == context.cluster)?.cluster.as_ref()?;
    cluster.proxy_url.as_deref().filter(|url| !url.is_empty())
}

/// True if `HTTPS_PROXY` is not for this server. `kube` misses loopback, the names below a domain, and addresses with a port.
fn is_direct(server: &Uri, no_proxy: &str) -> bool {
    let port = format!(":{}", server.port_u16().unwrap_or(if server.scheme_str() == Some("http") { 80 } else { 443 }));
    let without_port = |entry: &str| match entry.strip_suffix(&port).filter(|_| entry.parse::<IpAddr>().is_err()) {
        Some(host) => host.trim_matches(['[', ']']).to_owned(),
        None => entry.to_owned(),
    };
    let mut entries: Vec<_> = no_proxy.split(',').map(str::trim).map(without_port).collect();
    entries.extend(["localhost", "127.0.0.0/8", "::1"].map(str::to_owned));
    entries.iter().any(|entry| entry == "*")
        || Matcher::builder().all("http://proxy").no(entries.join(",")).build_lossy().intercept(server).is_none()
}

/// Removes the entries of `NO_PROXY` for which `kube` would refuse the whole kubeconfig. kubectl skips them.
///
/// # Safety
///
/// The process must have only one thread.
#[expect(unsafe_code, reason = "`kube` takes the list only from the environment")]
pub(crate) unsafe fn clean_no_proxy() {
    for name in NO_PROXY {
        let Ok(list) = env::var(name) else { continue };
        let (kept, wrong): (Vec<_>, Vec<_>) =
            list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).partition(|entry| is_readable(entry));
        for entry in wrong {
            eprintln!("quorus-kube: {entry:?} in {name} is skipped, because it is no name, address or range; separate entries with commas");
        }
        // SAFETY: no other thread can read the environment.
        unsafe { env::set_var(name, kept.join(",")) };
    }
}

fn is_readable(entry: &str) -> bool {
    let (address, bits) = entry.split_once('/').unwrap_or((entry, "0"));
    let address = address.parse::<IpAddr>().ok().zip(bits.parse::<u8>().ok());
    address.is_some_and(|(address, bits)| bits <= if address.is_ipv4() { 32 } else { 128 })
        || entry.parse::<Uri>().is_ok_and(|uri| uri.host().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_the_servers_of_no_proxy_are_reached_directly() {
        for (server, no_proxy, expected) in [
            ("localhost:6443", "", true),
            ("127.0.0.2:6443", "", true),
            ("[::1]:6443", "", true),
            ("api.example.org", "", false),
            ("api.example.org", "a, Example.org", true),
            ("api.example.org", "ample.org", false),
            ("api.example.org", "example.org:443", true),
            ("192.0.2.1:6443", "192.0.2.1:6443", true),
            ("192.0.2.1:6443", "192.0.2.1:443", false),
            ("192.0.2.1:6443", "a,*", true),
            ("[2001:db8::1]:6443", "2001:db8::/32", true),
            ("[2001:db8::1]:6443", "[2001:db8::1]:6443", true),
        ] {
            assert_eq!(is_direct(&format!("https://{server}").parse().unwrap(), no_proxy), expected, "{server} {no_proxy}");
        }
    }
}
