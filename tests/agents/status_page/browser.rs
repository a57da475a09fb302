//! A headless Chromium, which the tests control through its DevTools protocol.

use crate::harness::{Scratch, command, wait_or_kill, wait_until, within};
use crate::http::installed;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

/// Script that returns the text of each part of the page, and some other facts. A hidden part has no text.
const REPORT: &str = r"
    const text = part => part.checkVisibility() ? part.innerText.replace(/\s+/g, ' ').trim() : ''
    return {
        ...Object.fromEntries(all('[id]').map(part => [part.id, text(part)])),
        title: document.title,
        sign: find('#sign')?.className,
        order: all('section').filter(text).map(part => part.id).join(' '),
        injected: `${all('body img, body i').length} elements`,
        selection: getSelection().toString(),
        focus: document.activeElement === document.body ? '' : document.activeElement?.textContent,
    }";

pub(super) struct Browser {
    process: Child,
    replies: BufReader<ChildStdout>,
    /// Session of the only tab.
    session: Option<Value>,
    last_id: u64,
    _profile: Scratch,
}

impl Browser {
    /// Starts the browser, or skips the test.
    pub(super) fn start() -> Option<Browser> {
        Browser::start_through(&["env".into()])
    }

    /// Starts the browser through a command, such as one that enters a network namespace.
    pub(super) fn start_through(prefix: &[String]) -> Option<Browser> {
        let program = installed(&["chromium", "chromium-browser", "google-chrome"])?;
        let profile = Scratch::new("browser");
        let mut browser = command(Path::new(&prefix[0]));
        // Chromium reads commands from the file descriptor 3, and writes to 4. It exits at the end of its input.
        browser.args(&prefix[1..]).args([
            "sh",
            "-c",
            r#"exec "$@" 3<&0 4>&1 > /dev/null 2>&1"#,
            "sh",
            &program,
        ]);
        browser.args(["--headless", "--remote-debugging-pipe", "--disable-gpu", "--no-first-run"]);
        browser.args(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
        browser.arg("--no-proxy-server").arg(format!("--user-data-dir={}", profile.path().display()));
        if rustix::process::geteuid().is_root() {
            // Chromium refuses to start as root without this flag.
            browser.arg("--no-sandbox");
        }
        let mut process = browser.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let replies = BufReader::new(process.stdout.take().unwrap());
        let mut browser = Browser { process, replies, session: None, last_id: 0, _profile: profile };
        let tab = browser.call("Target.createTarget", json!({ "url": "about:blank" })).unwrap();
        let attach = json!({ "targetId": tab["targetId"], "flatten": true });
        browser.session = Some(browser.call("Target.attachToTarget", attach).unwrap()["sessionId"].take());
        browser.resize(1200);
        Some(browser)
    }

    fn call(&mut self, method: &str, parameters: Value) -> Result<Value, String> {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method });
        request["params"] = parameters;
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        self.process.stdin.as_ref().unwrap().write_all(format!("{request}\0").as_bytes()).unwrap();
        loop {
            let mut message = Vec::new();
            self.replies.read_until(0, &mut message).unwrap();
            assert_eq!(message.pop(), Some(0), "the browser has exited");
            let mut reply: Value = serde_json::from_slice(&message).unwrap();
            if reply["id"] == self.last_id {
                return reply.get_mut("result").map(Value::take).ok_or_else(|| reply.to_string());
            }
        }
    }

    pub(super) fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url })).unwrap();
    }

    /// Sets the width of the window, in pixels.
    pub(super) fn resize(&mut self, width: u32) {
        let screen = json!({ "width": width, "height": 700, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", screen).unwrap();
    }

    /// Runs the body of a function in the page, and returns its result. The functions `find` and `all` take a selector.
    fn try_run(&mut self, script: &str) -> Result<Value, String> {
        let expression = format!(
            "((find, all) => {{ {script} }})(
                it => document.querySelector(it), it => [...document.querySelectorAll(it)])"
        );
        let mut reply =
            self.call("Runtime.evaluate", json!({ "expression": expression, "returnByValue": true }))?;
        match reply.get("exceptionDetails") {
            Some(exception) => Err(exception.to_string()),
            None => Ok(reply["result"]["value"].take()),
        }
    }

    #[track_caller]
    pub(super) fn run(&mut self, script: &str) -> Value {
        self.try_run(script).unwrap()
    }

    #[track_caller]
    pub(super) fn click(&mut self, selector: &str) {
        self.run(&format!("find({}).click()", json!(selector)));
    }

    #[track_caller]
    pub(super) fn enter_key(&mut self, auth_key: &str) {
        self.expect(&[("key", "Auth key")]);
        self.run(&format!("find('#token').value = {}; find('#trouble').hidden = true", json!(auth_key)));
        self.click("#key button");
    }

    /// Waits until each part contains its text, and returns the texts of all parts. An empty text stands for a part
    /// that is left out.
    #[track_caller]
    pub(super) fn expect(&mut self, expected: &[(&str, &str)]) -> Value {
        wait_until(within(90), "the page shows the texts", || {
            let report = self.try_run(REPORT)?;
            let is_shown = |(part, text): &&(&str, &str)| {
                report[part].as_str().is_some_and(|it| it.contains(text) && it.is_empty() == text.is_empty())
            };
            match expected.iter().find(|it| !is_shown(it)) {
                Some(missing) => Err(format!("{missing:?} is missing in {report:#}")),
                None => Ok(report),
            }
        })
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        wait_or_kill(&mut self.process, Duration::from_secs(30));
    }
}
