//! Runs the witness task against servers on loopback that work, lie, flood or hang.

use super::*;
use crate::{Checkpoint, Event, SigningKey, leaf_hash, note::Note, root_of, tiles::write_tiles};
use std::sync::Mutex;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    task::JoinSet,
};

/// Starts a witness. `respond` gets the request's old size, its number of proof lines and a valid cosignature. Without a response
/// the connection stays open.
async fn serve(
    tasks: &mut JoinSet<()>,
    name: &str,
    respond: fn(u64, usize, String) -> Option<(u16, String)>,
) -> Witness {
    let key = SigningKey::generate(name).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let witness = format!("http://{}/={}", listener.local_addr().unwrap(), key.cosign("\n", 1).0);
    tasks.spawn(async move {
        let mut open = Vec::new();
        loop {
            let mut socket = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while socket.read_line(&mut head).await.unwrap() > 2 {}
            assert!(head.starts_with("POST /add-checkpoint "), "{head}");
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            let mut body = vec![0; length.parse().unwrap()];
            socket.read_exact(&mut body).await.unwrap();
            let body = String::from_utf8(body).unwrap();
            let (proof, note) = body.split_once("\n\n").unwrap();
            let old = proof.lines().next().unwrap().strip_prefix("old ").unwrap().parse().unwrap();
            let line = key.cosign(note.parse::<Note>().unwrap().unverified_text(), 1).1;
            if let Some((status, body)) = respond(old, proof.lines().count() - 1, line) {
                let head =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", body.len());
                // The client may close the connection of a response that is too long.
                drop(socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await);
            }
            open.push(socket);
        }
    });
    witness.parse().unwrap()
}

/// Offers one checkpoint. Returns the names of the witnesses in the stored file, and the reported problems.
async fn offer(dir: &Path, size: u8, witnesses: &[Witness], known: &[Witness]) -> (Vec<String>, String) {
    let leaves: Vec<_> = (0..size).map(|byte| leaf_hash(&[byte])).collect();
    write_tiles(dir, &leaves);
    let origin: Origin = "a/t/0/1-0-0".parse().unwrap();
    let checkpoint = Checkpoint { origin: origin.clone(), size: size.into(), root: root_of(&leaves) };
    let signed = checkpoint.sign(&SigningKey::generate("a").unwrap());
    let published = Arc::new(Published { dir: dir.to_owned(), signed });
    let problems = Arc::new(Mutex::new(String::new()));
    let log = Arc::clone(&problems);
    let reporter = Reporter::new(move |event: Event| log.lock().unwrap().push_str(&format!("{event}\n")));
    let latest = watch::channel(Checkpoints::from([(origin, published)])).1;
    Cosigner::new(witnesses.to_vec(), latest, reporter).unwrap().run().await;
    let stored = read_file(&dir.join(COSIGNED_FILE), Note::MAX_BYTES).unwrap().unwrap();
    let keys: Vec<_> = known.iter().map(|witness| witness.key.clone()).collect();
    let names = SignedCheckpoint::parse(&stored).unwrap().cosignatures(&keys);
    (names.into_iter().map(|cosignature| cosignature.witness).collect(), problems.lock().unwrap().clone())
}

#[tokio::test]
async fn faulty_witnesses_are_reported_and_do_not_affect_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let tasks = &mut JoinSet::new();
    let witnesses = [
        serve(tasks, "new", |old, proof, line| ((old, proof) == (0, 0)).then_some((200, line))).await,
        serve(tasks, "known", |old, proof, line| {
            Some(if (old, proof) == (3, 4) { (200, line) } else { (409, "3\n".into()) })
        })
        .await,
        serve(tasks, "liar", |_, _, _| Some((200, SigningKey::generate("liar").unwrap().cosign("x\n", 1).1)))
            .await,
        serve(tasks, "flood", |_, _, line| Some((200, line.repeat(1000)))).await,
        serve(tasks, "ahead", |_, _, _| Some((409, "99\n".into()))).await,
        serve(tasks, "loop", |old, _, _| Some((409, format!("{}\n", old + 1)))).await,
        serve(tasks, "stranger", |_, _, _| Some((404, String::new()))).await,
        serve(tasks, "silent", |_, _, _| None).await,
    ];
    let (names, problems) = offer(dir.path(), 7, &witnesses, &witnesses).await;
    assert_eq!(names, ["new", "known"], "{problems}");
    for (name, reason) in [
        ("liar", "invalid"),
        ("flood", "length limit"),
        ("ahead", "cosigned 99 leaves"),
        ("loop", "409"),
        ("stranger", "give its operator"),
        ("silent", "no response"),
    ] {
        let is_reported =
            |line: &str| line.starts_with(&format!("calling witness {name} ")) && line.contains(reason);
        assert!(problems.lines().any(is_reported), "{name}: {problems}");
    }

    let mut failing = witnesses[..2].to_vec();
    failing[1] = witnesses[6].clone();
    failing[1].key = witnesses[1].key.clone();
    let (names, _) = offer(dir.path(), 8, &failing, &witnesses).await;
    assert_eq!(
        names,
        ["new", "known"],
        "a checkpoint with fewer cosignatures does not replace the file at once"
    );
    let (names, _) = offer(dir.path(), 9, &witnesses[..1], &witnesses).await;
    assert_eq!(names, ["new"], "a witness that is no longer configured does not count");
}

#[test]
fn witness_needs_an_http_url_and_a_key() {
    let key = SigningKey::generate("w").unwrap().public_key().to_string();
    assert!(format!("https://example.com/w={key}").parse::<Witness>().is_ok());
    for text in [key.clone(), format!("example.com={key}"), format!("ftp://a={key}"), "http://a=b".to_owned()]
    {
        assert!(text.parse::<Witness>().is_err(), "{text}");
    }
}
