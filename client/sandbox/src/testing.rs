//! Runs sandboxes in unit tests, with the test program itself as the child.

use crate::{Code, Error, Input, Launcher, Limits, Outcome, Sandbox, Spec};
use std::{fs::File, io, os::fd::AsFd};

#[test]
#[ignore = "the entry point of the child processes that other tests start"]
fn child() {
    if std::env::var_os(crate::protocol::VARIABLE).is_some() {
        let input = io::stdin().as_fd().try_clone_to_owned().unwrap();
        crate::child::serve(input.into(), File::options().write(true).open("/dev/fd/3").unwrap());
    }
}

/// The test harness prints on standard output, so a shell moves the pipe to descriptor 3.
pub(crate) fn launcher() -> Launcher {
    let script = r#"exec "$0" --exact testing::child --ignored --nocapture 3>&1 >/dev/null"#;
    let mut launcher = Launcher::program("/bin/sh");
    launcher.arguments =
        vec!["-c".into(), script.into(), std::env::current_exe().unwrap().display().to_string()];
    launcher
}

pub(crate) fn spec(code: Code, outputs: &[&str]) -> Spec {
    let outputs = outputs.iter().map(|&topic| topic.into()).collect();
    Spec {
        name: "test".into(),
        code,
        input: "in".into(),
        outputs,
        keyed_outputs: Vec::new(),
        env: [].into(),
        limits: Limits::default(),
    }
}

pub(crate) fn input(value: &str) -> Input {
    Input { value: Some(value.to_owned().into()), ..Input::default() }
}

/// Returns the outcomes and the log.
pub(crate) fn run(spec: Spec, inputs: Vec<Input>) -> Result<(Vec<Outcome>, Vec<String>), Error> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut sandbox = Sandbox::start(spec, launcher(), None).await?;
        sandbox.submit(inputs);
        let mut outcomes = Vec::new();
        while let Some(outcome) = sandbox.next().await? {
            outcomes.push(outcome);
        }
        Ok((outcomes, sandbox.take_logs()))
    })
}
