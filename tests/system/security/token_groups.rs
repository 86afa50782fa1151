//! ACLs that name groups from a token's claim.

use super::{
    TOPIC, code,
    issuer::{Issuer, Key},
    sasl,
};
use anyhow::Result;
use cairn_client::{Acl, AclMode, Operation, Pattern, Security};
use cairn_security::jwt::TOKEN_BYTES_MAX;
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    http::Http,
    kafka::metadata_request,
};
use serde_json::{Value, json};
use tokio::task::{JoinSet, block_in_place};

fn token(key: &Key, roles: Value) -> String {
    key.sign(json!({ "iss": "issuer", "aud": "cairn", "sub": "staff", "realm": { "roles": roles } }), 600)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_of_small_and_large_tokens_decide_on_every_interface() -> Result<()> {
    let key = Key::new("first")?;
    let mut tasks = JoinSet::new();
    let arguments = ["--oauth-issuer=issuer", "--oauth-groups-claim=realm.roles"];
    let secured = Issuer::new(&key).await?.start(&arguments, &mut tasks).await?;
    let acls = [
        Acl::allow("Group:staff", Operation::All, Pattern::topic(TOPIC)),
        Acl::deny("Group:guests", Operation::All, Pattern::topic("*")),
        Acl::deny("User:kim@shop.example", Operation::All, Pattern::topic("*")),
    ];
    secured.admin.create_acls(&acls).await?;
    let large =
        token(&key, (0..1170).map(|_| uuid::Uuid::new_v4().to_string()).chain(["staff".into()]).collect());
    assert!((TOKEN_BYTES_MAX - 1024..=TOKEN_BYTES_MAX).contains(&large.len()), "{}", large.len());
    let with_claim = |name: &str, value: Value| {
        let mut claims =
            json!({ "iss": "issuer", "aud": "cairn", "sub": "staff", "realm": { "roles": ["staff"] } });
        claims[name] = value;
        key.sign(claims, 600)
    };
    let cases = [
        ("omitted groups", with_claim("_claim_names", json!({ "realm": "src1" })), false),
        ("a denied email address", with_claim("email", json!("kim@shop.example")), false),
        ("another email address", with_claim("email", json!("lee@shop.example")), true),
        ("a member", token(&key, json!(["staff", "other"])), true),
        ("a denied group", token(&key, json!(["staff", "guests"])), false),
        ("a large token", large, true),
        ("similar names", token(&key, json!(["Staff", "admin", "User:admin", "*"])), false),
        ("a user with the group's name", token(&key, Value::Null), false),
    ];
    let http = Http::new(secured.broker.http_address(), Some(secured.files.raw_tls()?));
    // Each login on this connection replaces the groups of the one before.
    let mut renewed = secured.kafka().await?;
    for (name, token, is_allowed) in cases {
        for kafka in [&mut secured.kafka().await?, &mut renewed] {
            assert!(sasl::bearer(kafka, &token).await?.error_code.is_none(), "{name}");
            let topics = kafka.call(12, &metadata_request(TOPIC, false)).await?.topics;
            assert_eq!(topics[0].error_code.is_none(), is_allowed, "{name}");
        }
        let cookies = http.send("POST session", &json!({ "token": token }).to_string()).await?.cookies();
        assert!(cookies.split("; ").all(|cookie| cookie.len() <= 4096));
        for http in [http.with("Authorization", &format!("Bearer {token}")), http.with("Cookie", &cookies)] {
            assert_eq!(http.ok("GET topics", "").await?["total"], u8::from(is_allowed), "{name}");
        }
        let security = Security::default().tls(secured.files.tls()?).token(move || Ok(token.clone()));
        let described = secured.connect(security).await?.admin().describe_topic(TOPIC).await;
        assert_eq!(described.is_ok(), is_allowed, "{name}: {}", code(described));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_calls_keep_their_groups() -> Result<()> {
    let fixture = crate::fixture()?;
    let key = Key::new("first")?;
    let keys = fixture.path().join("keys.json");
    std::fs::write(&keys, json!({ "keys": [key.public()?] }).to_string())?;
    let mut options = ClusterOptions::of(3)
        .expecting_warnings()
        .argument("--oauth-jwks", &keys.to_string_lossy())
        .argument("--oauth-issuer", "issuer")
        .argument("--oauth-audience", "cairn")
        .argument("--oauth-groups-claim", "realm.roles")
        .argument("--super-users", "User:ANONYMOUS")
        .argument("--listeners", "http://127.0.0.1:0?auth=oauth");
    options.expected_warnings.push("not authorized".into());
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let admin = cluster.client().await?.admin();
    admin.set_acl_mode(AclMode::Enforce).await?;
    for (permission, group) in [("allow", "Group:staff"), ("deny", "group:guests")] {
        let command = ["acl", permission, group, "--operation", "all", "--cluster"];
        fixture.cairn(cluster.broker(1)?).run(command)?.expect_code(0)?;
    }
    for (roles, status) in [(json!(["staff"]), 200), (json!(["staff", "guests"]), 403), (json!([]), 403)] {
        let http = Http::new(cluster.broker(1)?.http_address(), None)
            .with("Authorization", &format!("Bearer {}", token(&key, roles)));
        assert_eq!(http.send("GET brokers/2/log-level", "").await?.status, status);
    }
    let claims = json!({
        "iss": "issuer", "aud": "cairn", "sub": "kim", "realm": { "roles": ["staff"] }, "_claim_names": { "realm": "src1" },
    });
    let http = Http::new(cluster.broker(1)?.http_address(), None)
        .with("Authorization", &format!("Bearer {}", key.sign(claims, 600)));
    let denied = http.send("GET brokers/2/log-level", "").await?;
    assert_eq!(denied.status, 403);
    assert!(String::from_utf8(denied.bytes().await?)?.contains("its token omits its groups"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_administrator_cannot_give_the_subject_of_its_token_to_a_user() -> Result<()> {
    let key = Key::new("first")?;
    let mut tasks = JoinSet::new();
    let arguments = ["--oauth-issuer=issuer", "--oauth-groups-claim=realm.roles"];
    let secured = Issuer::new(&key).await?.start(&arguments, &mut tasks).await?;
    secured.admin.create_acls(&[Acl::allow("Group:staff", Operation::All, Pattern::cluster())]).await?;
    let token = token(&key, json!(["staff"]));
    let security = Security::default().tls(secured.files.tls()?).token(move || Ok(token.clone()));
    let last = secured.connect(security).await?.admin();
    last.delete_user("admin").await?;
    last.create_user("other", "a long password").await?;
    assert_eq!(code(last.create_user("staff", "a long password").await), "INVALID_REQUEST");
    Ok(())
}
