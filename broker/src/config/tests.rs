//! Tests that the key table matches the struct, that later sources override earlier ones, and that errors suggest a
//! fix.

use super::*;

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
    assert!(keys.len() <= 80, "{} keys", keys.len());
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
    assert!(error_message("", &[], &[("listen-grpc", "9095")]).contains("HOST:PORT or off"));
    assert!(error_message("", &[], &[("listen-grpc", "h:65536")]).contains("HOST:PORT or off"));
    assert!(error_message("", &[("CAIRN_LOG_FORMAT", "xml")], &[]).contains("text or json"));
    assert!(error_message("insecure = [1]\n", &[], &[]).contains("true or false"));
    assert!(error_message("broker-id = -1\n", &[], &[]).contains("whole number from 0"));
    assert!(error_message("broker-id = \n", &[], &[]).contains("not valid TOML"));
    assert!(
        error_message("", &[], &[("request-bytes-max", "134217728")]).contains("request-memory-bytes-max")
    );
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
    assert!(
        resolve("", &[("CAIRN_KAFKA_PORT", "9092")], &[]).is_err(),
        "this is not a service discovery variable"
    );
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
        for bare in ["5", "true"] {
            let message = error_message(&format!("{} = {bare}\n", key.name), &[], &[]);
            assert!(message.contains("without quotes"), "{message}");
        }
    }
    assert_eq!(resolve("rack = \"5\"\n", &[], &[]).expect("valid").config.rack, "5");
}
