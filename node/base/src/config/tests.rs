//! Tests of how a configuration is put together, and of the messages for mistakes.

use std::{path::Path, time::Duration};

use super::{
    layers::{self, Layer},
    *,
};

const FILE: &str = r#"
listen = "10.0.0.1:7401"
lease = "1m"

[node]
id = 2
data_dir = "/var/lib/quorus"

[peers]
1 = "a.example.org:7401"
2 = "b.example.org:7401"
3 = "c.example.org:7401"

[raft]
profile = "wan"
heartbeat = "400ms"
"#;

fn from_file(text: &str) -> (Layer, Vec<Problem>) {
    let mut problems = Vec::new();
    (file::parse(Path::new("quorus.toml"), text, &mut problems), problems)
}

fn from_env(variables: &[(&str, &str)]) -> Layer {
    layers::environment(variables.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())), &mut Vec::new())
}

fn from_flags(flags: &[(&str, &str)]) -> Layer {
    layers::flags(|flag| flags.iter().find(|(name, _)| *name == flag).map(|(_, text)| (*text).to_owned()))
}

fn problems_of(layers: impl IntoIterator<Item = Layer>) -> String {
    resolve(layers, Vec::new()).unwrap_err().to_string()
}

#[test]
fn a_node_that_is_told_nothing_is_alone_with_the_defaults() {
    let resolved = resolve([], Vec::new()).unwrap();
    assert_eq!(resolved.config, Config::alone(1, "quorus-data"));
    assert_eq!(resolved.values.len(), setting::SETTINGS.len(), "every setting is shown");
    assert!(resolved.values.iter().all(|(_, _, origin)| matches!(origin, Origin::Default(_))));
    let numbered = resolve([from_env(&[("QUORUS_NODE_ID", "1")])], Vec::new()).unwrap().config;
    assert!(resolved.config.node.id_from_folder && !numbered.node.id_from_folder);
}

#[test]
fn flags_win_over_the_environment_and_that_over_the_file() {
    let (file, problems) = from_file(FILE);
    let env = from_env(&[("QUORUS_LEASE", "2m"), ("QUORUS_SHARDS", "8"), ("QUORUS_LOG_LEVEL", ""), ("RUST_LOG", "debug")]);
    let flags = from_flags(&[("shards", "4"), ("bootstrap-expect", "3")]);
    let resolved = resolve([file, env, flags], problems).unwrap();
    let config = &resolved.config;
    assert_eq!((config.node.id, config.lease, config.shards), (2, Duration::from_secs(120), 4));
    assert!(config.shards_are_given);
    assert_eq!(config.advertise, "b.example.org:7401", "its own entry in peers");
    assert_eq!(config.replication_factor, 3);
    assert_eq!(config.raft.election_max, Duration::from_secs(3), "the profile sets what is not set");
    assert_eq!(config.log.level, "debug", "an empty variable is not set");
    insta::assert_snapshot!("printed", print::table(&resolved));
}

#[test]
fn what_is_printed_as_a_file_says_the_same() {
    let (file, problems) = from_file(FILE);
    let resolved = resolve([file], problems).unwrap();
    let printed = print::toml(&resolved);
    let (again, problems) = from_file(&printed);
    assert_eq!(problems, [], "{printed}");
    // The printed file also has the defaults.
    assert_eq!(Config { shards_are_given: false, ..resolve([again], Vec::new()).unwrap().config }, resolved.config, "{printed}");
    let json: serde_json::Value = serde_json::from_str(&print::json(&resolved)).unwrap();
    assert_eq!(json["peers"]["value"]["3"], "c.example.org:7401");
    assert_eq!(json["node.id"]["value"], 2);
    assert_eq!(json["node.id"]["origin"], "quorus.toml:6");
}

#[test]
fn all_problems_are_told_at_once_with_their_places() {
    let (file, problems) = from_file(
        "shard = 16\nlease = 30\ncancel_grace = true\n\n[raft]\nhartbeat = \"1s\"\nelection_min = \"soon\"\n\n[log]\nformat = \"jason\"\n\n[peers]\n1 = \"a:7401\"\n",
    );
    let env = from_env(&[("QUORUS_SHARDS", "0"), ("QUORUS_HTTP_LISTEN", "localhost")]);
    let flags = from_flags(&[("replication-factor", "3"), ("limits-reads", "0")]);
    insta::assert_snapshot!("problems", resolve([file, env, flags], problems).unwrap_err().to_string());
}

#[test]
fn a_broken_file_is_told_with_its_line() {
    let (_, problems) = from_file("listen = \"127.0.0.1:1\"\nshards = = 3\n");
    assert_eq!(problems.first().map(|problem| problem.origin.clone()), Some(Origin::File("quorus.toml".into(), 2)), "{problems:?}");
}

#[test]
fn markdown_around_a_file_is_named() {
    let (layer, problems) = from_file("```toml\nshards = 3\n```\n");
    assert_eq!(problems.len(), 1, "{problems:?}");
    let told = resolve([layer], problems).unwrap_err().to_string();
    assert!(told.contains("quorus.toml:1") && told.contains("they are Markdown"), "{told}");
}

#[test]
fn a_node_must_be_among_its_peers_and_say_which_it_is() {
    let peers = ("peers", "1=a:7401,2=b:7401,3=c:7401");
    assert!(problems_of([from_flags(&[peers])]).contains("node.id is needed"));
    assert!(problems_of([from_flags(&[peers, ("node-id", "4")])]).contains("this node (4) is not among the peers"));
}

#[test]
fn a_cluster_is_only_made_when_it_was_asked_for() {
    let peers = [("peers", "1=a:7401,2=b:7401,3=c:7401"), ("node-id", "1")];
    let resolved = resolve([from_flags(&peers)], Vec::new()).unwrap();
    assert_eq!(resolved.config.bootstrap_expect, 0, "never by itself");
    let minority = from_flags(&[peers[0], peers[1], ("bootstrap-expect", "1")]);
    assert!(problems_of([minority]).contains("made by all of its nodes, and peers names 3"));
}

#[test]
fn nodes_with_the_same_settings_list_themselves_and_are_secure_with_credentials() {
    let all = [("init", "true"), ("join", "a:7401,b:7401,c:7401"), ("advertise", "b:7401")];
    let with = |more: &[(&str, &str)]| [from_flags(&all), from_flags(more)];
    let credentials = ("credentials-dir", "/credentials");
    let config = resolve(with(&[credentials, ("tls-names", "quorus.test., ::1")]), Vec::new()).unwrap().config;
    assert_eq!((config.nodes, config.replication_factor, config.secure, config.asks_for_cluster), (3, 3, true, true));
    assert_eq!(config.tls_names, ["quorus.test", "::1"]);
    assert!(!resolve(with(&[credentials, ("init", "false")]), Vec::new()).unwrap().config.secure, "it only joins");
    assert!(problems_of(with(&[("advertise", "d:7401")])).contains("this one included: add d:7401"));
    assert!(problems_of(with(&[("join", "b:7401,b:7401")])).contains("twice"));
    assert!(problems_of(with(&[("secure", "true")])).contains("needs credentials_dir"));
    assert!(problems_of(with(&[credentials, ("secure", "false")])).contains("leave one of the two out"));
    assert!(problems_of(with(&[credentials, ("token-file", "token")])).contains("leave token_file out"));
    assert!(problems_of(with(&[("tls-names", "quorus.test:7401")])).contains("without a port"));
}

#[test]
fn a_backup_is_restored_into_a_new_cluster() {
    let backup = ("restore", "file:///mnt/backup");
    assert!(problems_of([from_flags(&[backup])]).contains("give init, too"));
    assert!(problems_of([from_flags(&[("restore-at", "2027-01-31T12:00:00Z")])]).contains("where is the backup?"));
    assert!(problems_of([from_flags(&[("restore", "/mnt/backup"), ("init", "true")])]).contains("write for example file:///mnt/backup"));
    assert!(problems_of([from_flags(&[backup, ("init", "true"), ("restore-at", "noon")])]).contains("is not a time"));
    let root_key = ("restore-root-key", "ca.key");
    assert!(problems_of([from_flags(&[root_key])]).contains("restore_root_key needs restore"));
    assert!(problems_of([from_flags(&[backup, root_key, ("tls-cert", "node.pem")])]).contains("no root of its own"));
    for (time, at) in [("1970-01-01T01:00:07+01:00", 7_999), ("1970-01-01T00:00:07.5Z", 7_500)] {
        let resolved = resolve([from_flags(&[backup, ("init", "true"), ("restore-at", time)])], Vec::new()).unwrap();
        let restore = Restore { url: backup.1.to_owned(), at: Some(Timestamp(at)), rehearsal: false, root_key: None };
        assert_eq!(resolved.config.restore, Some(restore), "{time}");
    }
}

#[test]
fn an_address_that_others_cannot_reach_is_refused() {
    assert!(problems_of([from_flags(&[("listen", "0.0.0.0:7401")])]).contains("set advertise"));
    assert!(resolve([from_flags(&[("listen", "0.0.0.0:7401"), ("advertise", "node-1:7401")])], Vec::new()).is_ok());
}

#[test]
fn by_default_an_open_cluster_has_the_http_api_only_on_a_loopback_address() {
    let mode = |flags: &[(&str, &str)]| resolve([from_flags(flags)], Vec::new()).unwrap().config.http_api;
    let everybody = ("http-listen", "0.0.0.0:8401");
    assert_eq!((mode(&[]), mode(&[everybody])), (HttpApiMode::On, HttpApiMode::Secure));
    assert_eq!((mode(&[everybody, ("http-api", "on")]), mode(&[("http-api", "off")])), (HttpApiMode::On, HttpApiMode::Off));
}

#[test]
fn only_a_loopback_address_has_a_console_by_default() {
    let console = |flags: &[(&str, &str)]| resolve([from_flags(flags)], Vec::new()).unwrap().config.console;
    let everybody = ("http-listen", "0.0.0.0:8401");
    assert_eq!((console(&[]), console(&[everybody])), (ConsoleMode::Read, ConsoleMode::Off));
    assert_eq!((console(&[everybody, ("console", "read")]), console(&[("console", "write")])), (ConsoleMode::Read, ConsoleMode::Write));
    assert!(problems_of([from_flags(&[("console", "wirte")])]).contains("did you mean 'write'?"));
}

#[test]
fn elections_need_more_patience_than_heartbeats() {
    assert!(problems_of([from_flags(&[("raft-heartbeat", "200ms")])]).contains("at least two heartbeats (400ms)"));
    assert!(problems_of([from_flags(&[("raft-election-min", "450ms")])]).contains("must be longer than raft.election_min"));
}

#[test]
fn a_near_miss_in_the_environment_is_a_warning_and_a_stranger_is_not() {
    let mut warnings = Vec::new();
    let names = ["QUORUS_SHARD", "QUORUS_SERVICE_HOST", "QUORUS_ENDPOINTS", "HOME"];
    layers::environment(names.map(|name| (name.to_owned(), "1".to_owned())), &mut warnings);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert_eq!(warnings[0].to_string(), "env QUORUS_SHARD: is not a setting and is ignored; did you mean 'QUORUS_SHARDS'?");
}

#[test]
fn flags_and_environment_names_are_unique() {
    let mut flags: Vec<_> = setting::SETTINGS.iter().map(|setting| setting.flag).collect();
    flags.sort_unstable();
    flags.dedup();
    assert_eq!(flags.len(), setting::SETTINGS.len());
}

#[test]
fn the_address_of_the_console_is_one_that_others_reach() {
    let here = super::Config::alone(1, "data");
    assert_eq!(here.console_address(false).unwrap(), "http://127.0.0.1:8401/ui/");
    let open = super::Config { http_listen: ([0, 0, 0, 0], 81).into(), advertise: "a.example.org:7401".into(), ..here };
    assert_eq!(open.console_address(true).unwrap(), "https://a.example.org:81/ui/");
    let off = super::Config { console: super::ConsoleMode::Off, ..open };
    assert_eq!(off.console_address(true), None);
    let named = super::Config { console_url: super::value::url("https://example.org/ops/ui").unwrap(), ..off };
    assert_eq!(named.console_address(false).unwrap(), "https://example.org/ops/ui/");
}

#[test]
fn storages_are_folders_or_buckets() {
    assert_eq!(super::value::storages("/mnt/a, s3://b/c").unwrap(), ["file:///mnt/a", "s3://b/c"]);
    assert!(super::value::storages("ftp://a").is_err());
}

#[test]
fn help_tells_files_from_folders() {
    for setting in setting::SETTINGS {
        let is_folder = setting.placeholder() == "DIR";
        assert_eq!(is_folder, setting.about.starts_with("Folder"), "--{} <{}>", setting.flag, setting.placeholder());
        assert_eq!(setting.kind == setting::Kind::File, setting.about.to_lowercase().contains("file with "), "--{}", setting.flag);
    }
}

#[test]
fn every_setting_is_in_the_operators_handbook() {
    let handbook = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/configuration.md")).unwrap();
    for setting in setting::SETTINGS {
        assert!(handbook.contains(&format!("`{}`", setting.key)), "docs/operate/configuration.md lacks {}", setting.key);
        assert!(handbook.contains(&format!("`{}`", setting.env())), "docs/operate/configuration.md lacks {}", setting.env());
    }
}

mod values {
    use std::time::Duration;

    use super::super::value::*;

    #[test]
    fn durations_are_read_as_people_write_them_and_back() {
        for (text, ms) in [("30s", 30_000), ("500ms", 500), ("1h 30m", 5_400_000), ("1m30s", 90_000), ("2d", 172_800_000), ("0s", 0)] {
            let read = duration(text).unwrap();
            assert_eq!(read, Duration::from_millis(ms), "{text}");
            assert_eq!(duration(&format_duration(read)), Ok(read));
        }
        assert_eq!(duration("30").unwrap_err(), "`30` has no unit; write `30s` for seconds, `30m` for minutes");
        for wrong in ["", "soon", "s", "-1s", "1y", "99999999999999999999s", "999999999999999999d"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn addresses_need_a_host_and_a_port() {
        for right in ["node-1:7401", "10.0.0.1:1", "[::1]:7401", "a.b.c:65535"] {
            assert_eq!(host_port(right), Ok(right.to_owned()));
        }
        for wrong in ["", "node", ":7401", "node:", "node:0", "node:70000", "http://node:7401", "[]:1"] {
            assert!(host_port(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn peers_are_read_and_written_back_and_never_twice() {
        let read = peers("2=b:7401, 1=a:7401").unwrap();
        assert_eq!(format_peers(&read), "1=a:7401,2=b:7401");
        for wrong in ["", "1", "0=a:1", "x=a:1", "1=a", "1=a:1,1=b:1", "1=a:1,2=a:1"] {
            assert!(peers(wrong).is_err(), "{wrong}");
        }
    }
}
