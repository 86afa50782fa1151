//! Tests that the key table matches the struct, that later sources override earlier ones, and that errors suggest a
//! fix.

use super::{sources::environment_warnings, *};

fn resolve(
    file: &str,
    environment: &[(&str, &str)],
    flags: &[(&str, &str)],
) -> Result<Resolved, ConfigError> {
    let owned = |pairs: &[(&str, &str)]| {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    };
    let file = (!file.is_empty()).then(|| ("broker.toml".to_owned(), file.to_owned()));
    Resolved::from_sources(Sources { file, environment: owned(environment), flags: owned(flags) })
}

fn error_message(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> String {
    resolve(file, environment, flags).expect_err("must be refused").to_string()
}

#[test]
fn the_table_and_the_struct_have_the_same_keys() {
    let values = serde_json::to_value(Config::default()).expect("serializes");
    let mut fields: Vec<_> = values.as_object().expect("an object").keys().cloned().collect();
    let mut keys: Vec<_> = KEYS.iter().map(|key| key.name.to_owned()).collect();
    fields.sort();
    keys.sort();
    assert_eq!(fields, keys);
}

#[test]
fn every_field_holds_the_largest_number_of_its_key() {
    let mut values = serde_json::to_value(Config::default()).expect("serializes");
    for key in KEYS {
        if let Kind::Number(_, max) = key.kind {
            values[key.name] = max.into();
            serde_json::from_value::<Config>(values.clone()).expect(key.name);
        }
    }
}

#[test]
fn parsed_value_has_the_type_of_its_key() {
    let parse = |name, text| Key::named(name).and_then(|key| key.parse(text)).expect("valid");
    assert_eq!(parse("reserve-bytes", "1KiB").to_u128(), Some(1024));
    assert_eq!(parse("insecure", "yes").to_bool(), Some(true));
    assert_eq!(parse("rack", "5").as_str(), Some("5"));
    assert_eq!(parse("broker-id", "5").into_string(), None);
}

#[test]
fn flags_win_over_environment_over_file_over_defaults() {
    let file = "broker-id = 2\nlisten-http = \"off\"\nconnections-max = 7\n";
    let environment = [("CAIRN_BROKER_ID", "3"), ("CAIRN_CONNECTIONS_MAX", "8"), ("HOME", "/root")];
    let resolved = resolve(file, &environment, &[("broker-id", "4")]).expect("valid");
    assert_eq!(resolved.config.broker_id, 4);
    assert_eq!(resolved.config.connections_max, 8);
    assert_eq!(resolved.config.listen_http, Listen::Off);
    assert_eq!(resolved.config.listen_grpc, Listen::At("127.0.0.1:9095".into()));
    assert_eq!(resolved.origins["broker-id"], Origin::Flag("broker-id".into()));
    assert_eq!(resolved.origins["listen-http"], Origin::File { path: "broker.toml".into(), line: 2 });
}

#[test]
fn feature_level_max_below_the_lowest_serving_level_is_rejected() {
    for level in ["1", "4"] {
        let message = error_message("", &[], &[("feature-level-max", level)]);
        assert!(message.contains("serves only at level 5 or higher"), "{message}");
    }
    for level in ["0", "5"] {
        resolve("", &[], &[("feature-level-max", level)]).expect("valid");
    }
}

#[test]
fn unknown_key_suggests_the_nearest_key() {
    assert_eq!(
        error_message("broker-id = 1\n\nlisten-gprc = \"off\"\n", &[], &[]),
        "broker.toml:3: unknown key \"listen-gprc\"; did you mean \"listen-grpc\"?"
    );
    assert_eq!(
        error_message("", &[("CAIRN_DATADIR", "/x")], &[]),
        "environment variable CAIRN_DATADIR: unknown key \"CAIRN_DATADIR\"; did you mean \"CAIRN_DATA_DIR\"?"
    );
    assert!(!error_message("zzz = 1\n", &[], &[]).contains("did you mean"));
}

#[test]
fn out_of_range_value_reports_the_range() {
    let message = error_message("connections-max = 0\n", &[], &[]);
    assert_eq!(message, "broker.toml:1: connections-max is \"0\"; expected a whole number from 1 to 1000000");
    assert!(error_message("", &[], &[("listen-grpc", "a b")]).contains("HOST:PORT or off"));
    assert!(error_message("", &[], &[("listen-grpc", "h:65536")]).contains("HOST:PORT or off"));
    assert!(error_message("", &[("CAIRN_LOG_FORMAT", "xml")], &[]).contains("text or json"));
    assert!(error_message("insecure = [1]\n", &[], &[]).contains("true or false"));
    assert!(error_message("broker-id = -1\n", &[], &[]).contains("whole number from 0"));
    assert!(error_message("broker-id = \n", &[], &[]).contains("not valid TOML"));
    assert!(error_message("rack =\u{a0}\"a\"\n", &[], &[]).contains("replace the no-break space"));
    assert!(error_message("listeners = [“kafka://a:1”]\n", &[], &[]).contains("typographic quote"));
    assert!(error_message("```toml\nrack = 'a'\n```\n", &[], &[]).contains("code fence"));
    assert!(error_message("", &[], &[("fetch-response-bytes", "9MiB")]).contains("fetch-response-bytes-max"));
    assert!(error_message("", &[], &[("cold-reads-max", "512")]).contains("blocking-threads-max: 512 >= "));
    for overlapping in ["cairn-data/../x,cairn-data/../x/", "/a,/a/b", "./cairn-data"] {
        assert!(
            error_message("", &[], &[("extra-data-dirs", overlapping)]).contains("overlaps"),
            "{overlapping}"
        );
    }
}

#[test]
fn unrelated_variables_are_ignored() {
    let environment = [
        ("CAIRN_BROKER", "h:1"),
        ("CAIRN_PORT", "tcp://10.0.0.7:9095"),
        ("CAIRN_PORT_9095_TCP", "x"),
        ("CAIRN_SERVICE_HOST", "y"),
        ("CAIRN_BROKER_KAFKA_PORT", "tcp://10.0.0.7:9092"),
        ("CAIRN_BROKER_KAFKA_PORT_9092_TCP_ADDR", "10.0.0.7"),
        ("CAIRN_BROKER_KAFKA_SERVICE_HOST", "10.0.0.7"),
        ("CAIRN_BROKER_KAFKA_SERVICE_PORT_KAFKA", "9092"),
    ];
    assert_eq!(resolve("", &environment, &[]).expect("valid").config, Config::default());
    let owned = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(environment_warnings(&owned), Vec::<String>::new());
}

#[test]
fn unknown_variables_cause_only_a_warning() {
    for name in ["CAIRN_KAFKA_PORT", "CAIRN_VERSION", "CAIRN_BROKER_URL", "CAIRN_BROKERS", "CAIRN_HOME"] {
        assert_eq!(resolve("", &[(name, "9092")], &[]).expect(name).config, Config::default());
        let warnings = environment_warnings(&[(name.into(), "9092".into())]);
        assert!(matches!(&warnings[..], [warning] if warning.contains(name)), "{warnings:?}");
    }
}

#[test]
fn every_source_accepts_the_same_forms() {
    for (name, typed, plain) in [
        ("reserve-bytes", "512MiB", "536870912"),
        ("scrub-bytes-per-second", "1GB/s", "1000000000"),
        ("offsets-retention-ms", "1h30m", "5400000"),
        ("connections-max", " 7 ", "7"),
        ("insecure", "Yes", "true"),
        ("auto-create-topics", "0", "false"),
        ("log-format", "JSON", "json"),
        ("listen-http", "OFF", "off"),
        ("listen-grpc", "1234", "127.0.0.1:1234"),
        ("listen-grpc", "http://localhost/", "localhost:9095"),
        ("listen-kafka", "PLAINTEXT://:1234", "[::]:1234"),
        ("quorum", "1@a, 2@http://b:7, 3@[::1]", "1@a:9096,2@b:7,3@[::1]:9096"),
    ] {
        let expected = resolve("", &[], &[(name, plain)]).expect(plain).config;
        assert_ne!(expected, Config::default());
        let variable = Key::named(name).expect("a key").variable();
        assert_eq!(resolve("", &[], &[(name, typed)]).expect(typed).config, expected);
        assert_eq!(resolve("", &[(&variable, typed)], &[]).expect(typed).config, expected);
        assert_eq!(resolve(&format!("{name} = {typed:?}"), &[], &[]).expect(typed).config, expected);
    }
}

#[test]
fn readable_defaults_equal_the_defaults() {
    for key in KEYS {
        assert_eq!(key.parse(&key.readable_default()), key.parse(key.default), "{}", key.name);
    }
}

#[test]
fn rejected_value_comes_with_the_reason() {
    for (name, typed, reason) in [
        ("reserve-bytes", "1G", "ambiguous"),
        ("reserve-bytes", "2GiB", "a size from 0 to 1GiB"),
        ("offsets-retention-ms", "30s", "a duration of at least 1m"),
        ("shutdown-timeout-ms", "500us", "the smallest unit is 1ms"),
        ("connections-max", "1KB", "a whole number"),
        ("listen-kafka", "SSL://host:9093", "TLS"),
        ("quorum", "1@a,1@b,2@c", "same id"),
        ("log-level", "verbose", "not a level"),
    ] {
        let message = error_message("", &[], &[(name, typed)]);
        assert!(message.contains(reason), "{message}");
    }
}

#[test]
fn advertised_address_is_completed_from_its_listener() {
    for (typed, expected) in
        [("", ""), ("host", "host:7"), ("8", "10.0.0.1:8"), ("PLAINTEXT://host:9", "host:9"), ("h:1", "h:1")]
    {
        let flags = [("listen-kafka", "10.0.0.1:7"), ("advertise-kafka", typed)];
        assert_eq!(resolve("", &[], &flags).expect(typed).config.advertise_kafka, expected);
    }
}

#[test]
fn file_accepts_a_byte_order_mark_an_array_of_voters_and_a_bare_port() {
    let file = "\u{feff}quorum = [\"1@a:1\", \"2@b:2\", \"3@c:3\"]\r\nlisten-grpc = 1234\r\n";
    let config = resolve(file, &[], &[]).expect("valid").config;
    assert_eq!(config.quorum, "1@a:1,2@b:2,3@c:3");
    assert_eq!(config.listen_grpc, Listen::At("127.0.0.1:1234".into()));
    assert!(error_message("quorum = [1]", &[], &[]).contains("ID@HOST:PORT"));
}

#[test]
fn kafka_properties_are_answered_with_the_matching_keys() {
    let message = error_message("#broker.rack=a\nlog.dirs=/var/kafka\nnum.partitions=3\n", &[], &[]);
    assert!(
        message.ends_with("\n  log.dirs -> data-dir\n  num.partitions -> default-partitions"),
        "{message}"
    );
    assert!(!message.contains("rack"), "{message}");
    assert!(error_message("node.id=1\n", &[], &[]).contains("node.id -> broker-id"));
}

#[test]
fn printed_configuration_round_trips() {
    let resolved = resolve("", &[], &[("data-dir", "/tmp/a \"b\"\\c"), ("insecure", "true")]).expect("valid");
    let again = resolve(&resolved.to_toml(), &[], &[]).expect("the printed text is valid");
    assert_eq!(again.config, resolved.config);
}

#[test]
fn text_values_require_quotes() {
    assert_eq!(
        error_message("data-dir = 5\n", &[], &[]),
        "broker.toml:1: data-dir is 5 without quotes; expected a path, in quotes"
    );
    for key in KEYS.iter().filter(|key| key.takes_text()) {
        let takes_port = matches!(key.kind, Kind::Listen | Kind::Advertise);
        for bare in ["true", "5"].into_iter().filter(|bare| !(takes_port && *bare == "5")) {
            let message = error_message(&format!("{} = {bare}\n", key.name), &[], &[]);
            assert!(message.contains("without quotes"), "{message}");
        }
    }
    assert_eq!(resolve("rack = \"5\"\n", &[], &[]).expect("valid").config.rack, "5");
}

#[test]
fn invalid_remote_store_is_explained_and_not_quoted() {
    let message = error_message("", &[], &[("remote-store", "s3://id:hunter2@logs")]);
    assert!(message.contains("not in the URL") && !message.contains("hunter2"), "{message}");
    let inside = [("data-dir", "/data"), ("remote-store", "file:///data/store")];
    assert!(error_message("", &[], &inside).contains("inside the data directory /data"));
    assert!(error_message("remote.log.storage.system.enable=true\n", &[], &[]).contains("-> remote-store"));
}
