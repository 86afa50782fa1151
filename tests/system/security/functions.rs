//! The ACLs that the manual lists for a pool's workers and its deployer, and the schemas that the readers of an output get.

use super::{PASSWORD, Secured, cairn};
use crate::function_deploy::{Background, expect, manual_script, run, wait_for};
use anyhow::Result;
use cairn_tests::{command_line::CommandLine, waiting::eventually};

fn user(secured: &Secured, name: &str, password: &str) -> CommandLine {
    cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_CA_FILE", secured.files.0.join("clients/ca.pem"))
        .with_variable("CAIRN_USERNAME", name)
        .with_variable("CAIRN_PASSWORD", password)
        .with_variable("CAIRN_POOL", "shop")
}

#[tokio::test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn manuals_acls_suffice_for_a_worker_and_a_deployer() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let user = |name: &str, password: &str| user(&secured, name, password);
    for name in ["worker", "deployer"] {
        secured.admin.create_user(name, PASSWORD).await?;
    }
    let admin = &user("admin", &secured.files.admin_password()?);
    let deployer = &user("deployer", PASSWORD);
    let deploy = "cairn function deploy big --from orders --to big-orders --jq .id";
    run(admin, "cairn topic create orders big-orders")?;
    expect(deployer, deploy, 1, "cairn acl allow")?;
    expect(deployer, "cairn function list", 1, "not authorized")?;

    run(admin, &manual_script("cairn acl allow"))?;
    expect(deployer, deploy, 0, "deployed function 'big'")?;
    expect(deployer, &format!("{deploy} --pool other"), 1, "not authorized")?;
    let _worker = Background::start(&user("worker", PASSWORD), "function worker")?;
    run(admin, r#"printf '{"id": 7}\nnot JSON\n' | cairn produce orders"#)?;
    expect(
        admin,
        "cairn consume big-orders -n 1 && cairn consume big-dead-letters -n 1",
        0,
        "7\nnot JSON\n",
    )?;
    expect(deployer, "cairn function redrive big", 1, "1 failed again")?;

    // The worker redrives on request, although it may not change its pool's definitions.
    let [_, _, http] = secured.http()?;
    let redrive = "POST functions/shop/big/redrive";
    eventually("the worker has reported", async || http.ok(redrive, "").await.map(Some)).await?;
    wait_for(admin, "cairn function logs big", "the redrive has finished: 0 succeeded, 1 failed again")
        .await?;

    // A foreign schema fails its record. The input's own schema blocks the function while its reference is denied.
    run(
        admin,
        r#"set -e
        echo 'syntax = "proto3"; message Salary {}' | cairn schema register salaries-value -
        printf '\0\0\0\0\1\0\n{"id": 8}\n' | cairn produce orders"#,
    )?;
    expect(admin, "cairn consume big-orders -n 2", 0, "7\n8\n")?;
    run(
        admin,
        r#"set -e
        echo 'syntax = "proto3"; import "s.proto"; message Order { int32 id = 1; Salary s = 2; }' |
            cairn schema register orders-value - --reference s.proto=salaries-value:1
        printf '\0\0\0\0\2\0\10\11\n{"id": 10}\n' | cairn produce orders"#,
    )?;
    wait_for(admin, "cairn function describe big", "partition 0, offset 4: cannot use the schema registry")
        .await?;
    run(admin, "cairn acl allow worker --operation describe --topic salaries")?;
    expect(admin, "cairn consume big-orders -n 4", 0, "7\n8\n9\n10\n")?;
    expect(deployer, "cairn function pause big && cairn function describe big", 0, "lag         0\n")?;

    // An export that needed no permission to read records before the pool existed still succeeds.
    run(admin, "cairn acl allow app --operation describe,describe-configs --topic '*' --cluster")?;
    expect(&user("app", PASSWORD), "cairn export", 0, "the export omits the functions")?;
    expect(&user("app", PASSWORD), "cairn export --only functions", 1, "not authorized")?;
    assert_eq!(run(deployer, "cairn function delete big")?, "deleted function 'big'\n");

    // An existing dead-letter topic must not keep the default retention.
    let deploy = format!("{deploy} --start end --dead-letter-topic old");
    run(admin, "cairn topic create old && cairn acl allow deployer --operation describe --topic old")?;
    expect(deployer, &deploy, 1, "--operation describe-configs")?;
    run(admin, "cairn acl allow deployer --operation describe-configs --topic old")?;
    expect(deployer, &deploy, 1, "cairn topic alter old --config retention.")?;
    Ok(())
}

/// The schemas get the ids 1 to 5 in this order. The second record's key names the schema of another topic.
const MASKED_STREAM: &str = r#"set -e
    cairn topic create orders big-orders
    register() { echo "$2" | cairn schema register "$1" -; }
    order() { echo '{"type": "record", "name": "Order", "fields": [{"name": "card", "type": "string"}'"$1"']}'; }
    register orders-key '"long"'
    register orders-value "$(order)"
    register orders-value "$(order ', {"name": "unused", "type": "int", "default": 0}')"
    register salaries-key '"boolean"'
    register receipts-value '"string"'
    printf '\0\0\0\0\1\16=\0\0\0\0\2\0021\n\0\0\0\0\4\0=\0\0\0\0\2\0022\n' | cairn produce orders -K =
    cairn acl allow app --operation read --topic big-orders
    cairn acl allow worker --operation describe --topic salaries --topic receipts
    cairn function deploy big --from orders --to big-orders --start beginning --schema input --jq '.card = "*"'
"#;

#[tokio::test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn reader_of_an_output_can_decode_it_and_sees_no_other_schema() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    secured.admin.create_user("worker", PASSWORD).await?;
    let admin = &user(&secured, "admin", &secured.files.admin_password()?);
    run(admin, &(manual_script("cairn acl allow worker") + MASKED_STREAM))?;
    let _worker = Background::start(&user(&secured, "worker", PASSWORD), "function worker")?;
    let reader = &user(&secured, "app", PASSWORD);
    run(reader, "cairn consume big-orders -n 2 --output json")?;
    expect(reader, "cairn consume big-orders -n 1 --decode schema --format '%k %v'", 0, r#"7 {"card":"*"}"#)?;

    run(admin, "cairn function deploy big --from orders --to big-orders --schema id:5 --jq .card")?;
    run(admin, "cairn schema config big-orders-value --compatibility NONE")?;
    // The number of transaction markers varies, and with it the next offset.
    run(admin, "cairn topic delete-records big-orders --partition 0 --before -1 --yes")?;
    wait_for(admin, "cairn function logs big", "started version 2").await?;
    run(admin, r#"echo '{"card": "3"}' | cairn produce orders"#)?;
    expect(reader, "cairn consume big-orders -n 1 --decode schema", 0, r#""3""#)?;
    for id in [3, 4] {
        expect(reader, &format!("cairn schema show --id {id}"), 1, "not authorized")?;
    }
    Ok(())
}
