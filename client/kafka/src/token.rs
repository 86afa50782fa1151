//! Gets a token from the operator's command or file. Errors repeat neither the command nor a token, which are secrets.

use crate::error::Error;
use cairn_values::text::printable;
use std::{fs::File, io::Read as _, process::Stdio, time::Duration};
use tokio::{
    io::AsyncReadExt as _,
    process::Command,
    sync::Mutex,
    task::spawn_blocking,
    time::{Instant, timeout},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// Connections that open together share a token. The client cannot know when a token expires, so it keeps none for long.
const REUSE_TIME: Duration = Duration::from_secs(1);

pub(crate) enum TokenSource {
    Command(TokenCommand),
    /// The path of a file that another program renews. Each login reads it again.
    File(String),
}

impl TokenSource {
    pub(crate) async fn token(&self) -> Result<String, Error> {
        match self {
            Self::Command(command) => command.token().await,
            Self::File(path) => {
                let owned = path.clone();
                let result =
                    spawn_blocking(move || read(&owned)).await.unwrap_or_else(|error| Err(error.to_string()));
                result.map_err(|reason| {
                    Error::Token(format!("cannot read the token file {}: {reason}", printable(path)))
                })
            }
        }
    }
}

pub(crate) struct TokenCommand {
    command: String,
    /// The latest token, and when its reuse ends.
    latest: Mutex<Option<(String, Instant)>>,
}

impl TokenCommand {
    pub(crate) fn new(command: &str) -> Self {
        Self { command: command.to_owned(), latest: Mutex::new(None) }
    }

    async fn token(&self) -> Result<String, Error> {
        let mut latest = self.latest.lock().await;
        if let Some((token, end)) = &*latest
            && Instant::now() < *end
        {
            return Ok(token.clone());
        }
        let result = timeout(TIMEOUT, run(&self.command)).await;
        let token = result.unwrap_or_else(|_elapsed| Err(format!("ran for more than {TIMEOUT:?}")));
        let token = token.map_err(|reason| {
            Error::Token(format!("the token command {reason}; run it by hand to see its messages"))
        })?;
        *latest = Some((token.clone(), Instant::now() + REUSE_TIME));
        Ok(token)
    }
}

async fn run(command: &str) -> Result<String, String> {
    let cannot_run = |error: std::io::Error| {
        format!(
            "cannot be run with sh: {error}; without a shell, set sasl.oauthbearer.token.endpoint.url=file:PATH"
        )
    };
    let mut child = Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(cannot_run)?;
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(TOKEN_BYTES_MAX as u64 + 1).read_to_end(&mut output).await.map_err(cannot_run)?;
    }
    if output.len() > TOKEN_BYTES_MAX {
        return Err(format!("printed more than {TOKEN_BYTES_MAX} bytes"));
    }
    let status = child.wait().await.map_err(cannot_run)?;
    if !status.success() {
        return Err(format!("failed with {status}"));
    }
    parse(&output).ok().flatten().ok_or_else(|| "must print one token and nothing else".to_owned())
}

#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
fn read(path: &str) -> Result<String, String> {
    let mut contents = Vec::new();
    File::open(path)
        .and_then(|file| file.take(TOKEN_BYTES_MAX as u64 + 1).read_to_end(&mut contents))
        .map_err(|error| error.to_string())?;
    parse(&contents)?.ok_or_else(|| "it must contain one token and nothing else".to_owned())
}

/// Returns `None` for text that is not one token.
fn parse(bytes: &[u8]) -> Result<Option<String>, String> {
    let text = cairn_values::file::text(bytes).map_err(|error| error.to_string())?;
    let token = text.trim_ascii();
    let is_token = bytes.len() <= TOKEN_BYTES_MAX
        && !token.is_empty()
        && !token.starts_with('{')
        && token.bytes().all(|byte| byte.is_ascii_graphic());
    Ok(is_token.then(|| token.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn command_must_succeed_and_print_only_a_token() {
        assert_eq!(TokenCommand::new("echo ' abc.def '").token().await, Ok("abc.def".to_owned()));
        for command in
            ["echo hunter2; exit 3", "echo hunter2 and more", "echo '{hunter2}'", "true", "yes hunter2"]
        {
            let error = TokenCommand::new(command).token().await.unwrap_err();
            assert!(matches!(error, Error::Token(_)) && !error.to_string().contains("hunter2"), "{error}");
        }
    }
}
