//! `cairn security renew`: replaces the certificates in a security directory. No key changes and each file is replaced atomically, so the
//! directory is usable at every moment, also after an interruption.

#![expect(clippy::disallowed_methods, reason = "the user's directory is not broker data")]

use super::{
    files::Files,
    renewal::{Outcome, date, plan},
};
use crate::support::{
    failure::Failure,
    output::Output,
    table::{Align, Table},
    values::now_ms,
};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown},
    path::Path,
};

/// Runs the command.
pub(super) fn run(directory: &Path, extends_authorities: bool, output: Output) -> Result<(), Failure> {
    let outcomes = plan(&read(directory)?, extends_authorities, now_ms().unsigned_abs() / 1000)?;
    for outcome in &outcomes {
        let Some(contents) = &outcome.contents else { continue };
        let path = directory.join(&outcome.path);
        replace(&path, contents).map_err(|error| {
            Failure::failed(format!("cannot replace {}: {error}", path.display()))
                .advise("old and new files work together; remove the cause, and run the command again")
        })?;
    }
    let files: Vec<Value> = outcomes.iter().map(file_json).collect();
    output.print(&json!({ "files": files }), || text(&outcomes, extends_authorities))
}

/// Reads the certificates, and the keys of the authorities.
fn read(directory: &Path) -> Result<Files, Failure> {
    let failed =
        |path: &Path, error: io::Error| Failure::failed(format!("cannot read {}: {error}", path.display()));
    let list = |path: &Path| -> Result<Vec<String>, Failure> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        fs::read_dir(path)
            .and_then(|entries| entries.map(name).collect())
            .map_err(|error| failed(path, error))
    };
    let is_generated = |folder: &String| {
        matches!(folder.as_str(), "authorities" | "clients")
            || folder.strip_prefix("broker-").is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let mut files = Files::new();
    for folder in list(directory)?.into_iter().filter(is_generated) {
        for name in list(&directory.join(&folder))? {
            if name.ends_with(".pem") || (folder == "authorities" && name.ends_with(".key")) {
                let path = directory.join(&folder).join(&name);
                let bytes = fs::read(&path).map_err(|error| failed(&path, error))?;
                // Generated files are text, so any other file is reported as skipped.
                files.insert(format!("{folder}/{name}"), String::from_utf8(bytes).unwrap_or_default());
            }
        }
    }
    Ok(files)
}

/// Keeps the file's owner and mode, because a broker may read it as another user.
fn replace(path: &Path, contents: &str) -> io::Result<()> {
    let path = path.canonicalize()?;
    let old = fs::metadata(&path)?;
    let temporary = path.with_added_extension(format!("{:016x}.tmp", rand::random::<u64>()));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let mut write = || {
        fchown(&file, Some(old.uid()), Some(old.gid()))?;
        file.set_permissions(old.permissions())?;
        file.write_all(contents.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}

fn state(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome { renewal: None, .. } => "skipped",
        Outcome { contents: None, .. } => "unchanged",
        _ => "renewed",
    }
}

fn file_json(outcome: &Outcome) -> Value {
    let renewal = outcome.renewal.as_ref();
    json!({
        "path": outcome.path,
        "state": state(outcome),
        "expires_ms": renewal.map(|renewal| renewal.expiry * 1000),
        "previous_expires_ms": renewal.map(|renewal| renewal.previous_expiry * 1000),
    })
}

fn text(outcomes: &[Outcome], extends_authorities: bool) -> String {
    let mut table =
        Table::new(&["FILE", "STATE", "EXPIRES", "OLD COPIES EXPIRE"].map(|title| (title, Align::Left)));
    for outcome in outcomes {
        let renewal = outcome.renewal.as_ref();
        let previous = outcome.contents.as_ref().and(renewal).map(|renewal| renewal.previous_expiry);
        let [expiry, previous] = [renewal.map(|renewal| renewal.expiry), previous]
            .map(|time| time.map_or_else(|| "-".into(), date));
        table.row([outcome.path.clone(), state(outcome).into(), expiry, previous]);
    }
    let mut text = table.render();
    if outcomes.iter().any(|outcome| outcome.renewal.is_none()) {
        text.push_str("\nA skipped file has no certificate that was generated for this directory: renew it with its issuer.\n");
    }
    text.push_str(
        "\nnext, in any order:\n  copy broker-N/*.pem to the brokers, which load them within 10 s\n  \
         give each client that has a certificate its clients/NAME.pem\n",
    );
    if extends_authorities {
        text.push_str(
            "  give clients/ca.pem to every client: its old copy still expires, and no alert covers that\n",
        );
    }
    text
}
