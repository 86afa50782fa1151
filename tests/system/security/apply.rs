//! The permissions in a validation, and the users of `cairn apply`.

use super::{PASSWORD, Secured, TOPIC, USER, cairn, command_line::as_admin};
use anyhow::{Context as _, Result};
use cairn_client::{Acl, Change, NewTopic, Operation, Pattern, QuotaEntity, QuotaKey, TopicAlteration};

#[tokio::test]
async fn validation_follows_the_permissions_after_each_change() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let admin = secured.user_client().await?.admin();
    let own = |operation, pattern| Acl::allow(format!("User:{USER}"), operation, pattern);
    let changes = [
        Change::CreateTopic(NewTopic::named("early")),
        Change::AlterTopic(TopicAlteration::of(TOPIC).partitions(2)),
        Change::AlterQuotas(QuotaEntity::user(USER), vec![(QuotaKey::ConnectionsMax, 1.0)], Vec::new()),
        Change::CreateAcls(vec![own(Operation::Create, Pattern::topic("*"))]),
        Change::CreateTopic(NewTopic::named("late")),
        Change::CreateUser("new".into(), "password".into()),
        Change::DeleteAcl(own(Operation::Alter, Pattern::cluster())),
        Change::DeleteUser("new".into()),
    ];
    let denied = admin.validate_changes(&changes).await?.rejected;
    assert_eq!(denied.values().filter(|reason| reason.starts_with("not authorized")).count(), changes.len());
    let last = secured.admin.validate_changes(&[Change::DeleteUser("admin".into())]).await?.rejected;
    assert!(last[&0].contains("last administrator"), "{last:?}");
    secured.grant(&[(Operation::Alter, Pattern::cluster())]).await?;
    assert_eq!(
        admin.validate_changes(&changes).await?.rejected.into_keys().collect::<Vec<_>>(),
        [0, 1, 2, 7]
    );
    assert_eq!(secured.admin.list_users().await?.len(), 2);
    Ok(())
}

#[tokio::test]
async fn existing_password_changes_only_on_request() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let file = secured.fixture.path().join("users.toml");
    std::fs::write(&file, format!("users = [{{name = '{USER}', password-file = 'password'}}]"))?;
    std::fs::write(file.with_file_name("password"), "rotated")?;
    let path = file.to_str().context("UTF-8")?;
    let apply = |option| {
        as_admin(&secured.files, secured.broker.grpc_address(), &["apply", "-f", path, option])?
            .expect_code(0)
    };
    assert_eq!(apply("--prune")?.text()?, "nothing to change\n");
    secured.user_client().await?;
    apply("--update-passwords")?;
    secured.connect(secured.files.login(USER, "rotated")?).await?;
    Ok(())
}

#[tokio::test]
async fn partial_view_is_neither_pruned_nor_exported() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    secured.grant(&[(Operation::All, Pattern::topic("own"))]).await?;
    let user = cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_CA_FILE", secured.files.0.join("clients/ca.pem"))
        .with_variable("CAIRN_USERNAME", USER)
        .with_variable("CAIRN_PASSWORD", PASSWORD);
    let file = secured.fixture.path().join("own.toml");
    std::fs::write(&file, "topics = [{name = 'own'}]")?;
    let path = file.to_str().context("UTF-8")?;
    user.run(["apply", "-f", path])?.expect_code(0)?;
    for command in [&["apply", "-f", path, "--prune"][..], &["export", "--only=topics"]] {
        let errors = user.run(command)?.expect_code(1)?.errors;
        assert!(errors.contains("may not describe") && !errors.contains(TOPIC), "{errors}");
    }
    assert!(user.run(["export", "--only=topics", "--allow-incomplete"])?.text()?.contains("own"));
    Ok(())
}

#[tokio::test]
async fn password_loses_its_line_end_and_other_invisible_endings_are_named() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let file = secured.fixture.path().join("users.toml");
    let path = file.to_str().context("UTF-8")?;
    let apply = |source: &str, password: &str| {
        std::fs::write(&file, format!("users = [{{name = '{USER}', {source}}}]"))?;
        std::fs::write(file.with_file_name("password"), password)?;
        cairn(secured.broker.grpc_address())
            .with_variable("CAIRN_CA_FILE", secured.files.0.join("clients/ca.pem"))
            .with_variable("CAIRN_USERNAME", "admin")
            .with_variable("CAIRN_PASSWORD", secured.files.admin_password()? + "\n")
            .with_variable("NEW_PASSWORD", password)
            .run(["apply", "-f", path, "--update-passwords"])
    };
    for (source, password) in
        [("password-env = 'NEW_PASSWORD'", "first"), ("password-file = 'password'", "second")]
    {
        for ending in ["\n", "\r\n", "\r"] {
            apply(source, &format!("{password}{ending}"))?.expect_code(0)?;
            secured.connect(secured.files.login(USER, password)?).await?;
        }
        let errors = apply(source, "third\u{a0}\n")?.expect_code(1)?.errors;
        assert!(errors.contains("U+00A0") && !errors.contains("third"), "{errors}");
    }
    Ok(())
}

#[tokio::test]
async fn broker_rejects_a_new_password_with_an_invisible_ending() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let changes =
        ["secret\n", "secret ", "a secret"].map(|text| Change::SetPassword(USER.into(), text.into()));
    let rejected = secured.admin.validate_changes(&changes).await?.rejected;
    assert_eq!(rejected.len(), 2, "{rejected:?}");
    assert!(rejected[&0].contains("line break") && rejected[&1].contains("white space"), "{rejected:?}");
    Ok(())
}

#[tokio::test]
async fn login_tries_a_password_with_an_invisible_ending_and_warns() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let password = secured.files.admin_password()?;
    let cairn = cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_CA_FILE", secured.files.0.join("clients/ca.pem"))
        .with_variable("CAIRN_USERNAME", "admin")
        .with_variable("CAIRN_PASSWORD", format!("{password} "));
    let errors = cairn.run(["topic", "list"])?.errors;
    assert!(errors.starts_with("warning: ") && errors.contains("U+0020"), "{errors}");
    assert!(errors.contains("\nerror: ") && !errors.contains(&password), "{errors}");
    let json: serde_json::Value =
        serde_json::from_str(&cairn.run(["topic", "list", "--output", "json"])?.errors)?;
    assert!(json["error"]["warning"].as_str().is_some_and(|warning| warning.contains("U+0020")), "{json}");
    Ok(())
}
