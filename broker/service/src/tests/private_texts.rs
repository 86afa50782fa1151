//! Tests who can decrypt a private text.

use super::{
    fixture::Fixture,
    permissions::topic,
    requests::{OPEN, SECRET},
};
use cairn_access::{
    AclMode,
    Operation::{Describe, Read, Write},
};
use cairn_metadata::{Command, SecurityChange};
use cairn_proto::v1::TopicText;
use std::collections::HashMap;

fn text(topic: &str, text: &str) -> TopicText {
    TopicText { topic: topic.into(), text: text.into() }
}

#[tokio::test]
async fn only_readers_of_its_topic_decrypt_a_text() {
    let broker = Fixture::start().await;
    let admin = broker.admin();
    let user = broker.user(&[topic(Read, OPEN), topic(Describe, SECRET), topic(Write, SECRET)]).await;
    let plain = [text(OPEN, "order"), text(SECRET, "card")];
    let encrypted = admin.encrypt_texts(&user, &plain).await.unwrap().unwrap();
    // The last entry names a topic that the user may read, but has the text of the other.
    let stored = [text(OPEN, &encrypted[0]), text(SECRET, &encrypted[1]), text(OPEN, &encrypted[1])];
    let both = HashMap::from([(0, "order".to_owned()), (1, "card".to_owned())]);
    assert_eq!(admin.decrypt_texts(&user, &stored).unwrap(), HashMap::from([(0, "order".to_owned())]));
    assert_eq!(admin.decrypt_texts(&broker.root, &stored).unwrap(), both);

    broker.commit(Command::AlterSecurity(SecurityChange::SetAclMode(AclMode::Off))).await;
    assert_eq!(admin.encrypt_texts(&user, &plain).await.unwrap(), None);
    assert_eq!(admin.decrypt_texts(&user, &stored).unwrap(), both);
    broker.stop().await;
}
