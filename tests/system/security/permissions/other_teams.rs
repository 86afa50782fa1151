//! What one team writes must not direct the permissions of another, or those of the administrator.

use crate::function_deploy::{expect, run};
use crate::security::{PASSWORD, Secured, TOPIC, USER, cairn};
use anyhow::Result;
use cairn_client::{Operation, Pattern, Record};
use cairn_tests::command_line::CommandLine;

fn login(secured: &Secured, name: &str, password: &str) -> CommandLine {
    cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_CA_FILE", secured.files.0.join("clients/ca.pem"))
        .with_variable("CAIRN_USERNAME", name)
        .with_variable("CAIRN_PASSWORD", password)
}

/// Leaves [`TOPIC`] with an expired record at offset 0, and the record `1` at offset 1.
fn write_originals(admin: &CommandLine) -> Result<()> {
    run(admin, "seq 0 1 | cairn produce present")?;
    run(admin, "cairn topic delete-records present --partition 0 --before 1")?;
    Ok(())
}

/// Writes four letters as [`USER`]. `1` equals its original, and the original of `2` has expired. The topic contradicts `3` and `4`.
async fn write_letters(secured: &Secured, topic: &str, group: &str) -> Result<()> {
    secured.grant(&[(Operation::Write, Pattern::topic(topic))]).await?;
    let producer = secured.user_client().await?.producer().build().await?;
    for (value, offset) in [("1", "1"), ("2", "0"), ("3", "1"), ("4", "99")] {
        let mut letter = Record::to(topic).partition(0).value(value);
        for (name, text) in [("group", group), ("topic", TOPIC), ("partition", "0"), ("offset", offset)] {
            letter = letter.header(format!("__dlq.errors.{name}"), text.to_owned());
        }
        producer.send_and_wait(letter).await?;
    }
    Ok(())
}

#[tokio::test]
async fn function_redrive_checks_the_writers_of_its_letters_and_of_its_definition() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let admin = &login(&secured, "admin", &secured.files.admin_password()?);
    write_originals(admin)?;
    run(admin, "cairn topic create out -p 1")?;
    run(admin, "cairn function deploy f --from present --to out --jq . --start end")?;
    write_letters(&secured, "f-dead-letters", "cairn-function-f").await?;
    expect(admin, "cairn function redrive f", 1, "3 dead letters could not be processed")?;
    expect(admin, "cairn function redrive f --trust-copies", 1, "2 dead letters could not be processed")?;

    run(admin, "cairn acl allow app --operation all --topic cairn-function --prefixed")?;
    expect(admin, "cairn function redrive f --trust-copies=all", 1, "--trust-definition")?;
    run(admin, "cairn function redrive f --trust-copies=all --trust-definition")?;
    expect(admin, "cairn consume out -n 4", 0, "1\n2\n3\n4\n")?;
    Ok(())
}

#[tokio::test]
async fn schema_lookup_prefers_the_topics_writers_to_another_teams_context() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let admin = &login(&secured, "admin", &secured.files.admin_password()?);
    let [_, reader, _] = secured.http()?;
    let latest = "/subjects/present-value/versions/latest";
    let register = |context: &str| {
        format!(
            r#"echo 'syntax = "proto3"; message M {{}}' | cairn schema register :.{context}:present-value -"#
        )
    };
    secured.admin.create_user("other", PASSWORD).await?;
    secured.grant(&[(Operation::Read, Pattern::topic(TOPIC))]).await?;
    run(admin, "cairn acl allow other --operation all --topic :.a: --prefixed")?;
    run(&login(&secured, "other", PASSWORD), &register("a"))?;
    assert_eq!(reader.get(latest).await?.0, 404);

    run(admin, &format!("cairn acl allow {USER} --operation describe --topic :.a: --prefixed"))?;
    assert!(reader.get(latest).await?.1.contains(":.a:present-value"));
    run(admin, &register("b"))?;
    assert!(reader.get(latest).await?.1.contains(":.b:present-value"));
    Ok(())
}
