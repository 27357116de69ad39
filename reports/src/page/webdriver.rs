//! Drives a headless Chromium through ChromeDriver. The tests of `drill` include this file with `#[path]`.

use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Arguments for a headless browser that makes no network requests of its own.
const ARGUMENTS: [&str; 9] = [
    "--headless",
    // With its sandbox, Chromium refuses to run as root, which is usual in containers.
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
];

/// Timeout of a response. A browser that takes longer counts as hung, even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// ChromeDriver with one browser.
pub struct Browser {
    driver: Child,
    port: u16,
    session: String,
}

impl Browser {
    /// Starts a browser.
    pub fn start() -> Self {
        let (program, binary) = (needs::program("chromedriver"), needs::program("chromium"));
        let mut driver = Command::new(program).arg("--port=0").stdout(Stdio::piped()).spawn().expect("it starts");
        let mut lines = BufReader::new(driver.stdout.take().expect("a pipe")).lines();
        let said = lines.find_map(|line| {
            let line = line.expect("text");
            Some(line.split_once("successfully on port ")?.1.trim_end_matches('.').to_owned())
        });
        let port = said.expect("it says its port").parse().expect("a number");
        // Keeps reading ChromeDriver's output, so that the pipe stays open.
        std::thread::spawn(move || lines.for_each(drop));
        let mut browser = Self { driver, port, session: String::new() };
        let options = json!({"binary": binary, "args": ARGUMENTS});
        let wanted = json!({"goog:chromeOptions": options, "goog:loggingPrefs": {"browser": "ALL"}});
        let made = browser.post("/session", &json!({"capabilities": {"alwaysMatch": wanted}}));
        browser.session = format!("/session/{}", made["sessionId"].as_str().expect("a session"));
        browser
    }

    fn ask(&self, method: &str, path: &str, body: &str) -> Value {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).expect("it listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: \
             {length}\r\nConnection: close\r\n\r\n{body}"
        )
        .expect("it reads");
        // ChromeDriver keeps the connection open in any case, so `Content-Length` tells where the response ends.
        let (mut reader, mut length, mut status) = (BufReader::new(stream), 0, String::new());
        reader.read_line(&mut status).expect("a status");
        for line in reader.by_ref().lines().map(|line| line.expect("a head")).take_while(|line| !line.is_empty()) {
            if let Some((_, value)) = line.to_ascii_lowercase().split_once("content-length:") {
                length = value.trim().parse().expect("a number");
            }
        }
        let mut answer = vec![0; length];
        reader.read_exact(&mut answer).expect("the whole answer");
        let answer = String::from_utf8(answer).expect("text");
        assert!(status.starts_with("HTTP/1.1 200"), "{method} {path}: {answer}");
        let mut answer: Value = serde_json::from_str(&answer).expect("JSON");
        answer["value"].take()
    }

    /// Sends a command of the session, and returns its result.
    pub fn post(&self, path: &str, body: &Value) -> Value {
        self.ask("POST", &format!("{}{path}", self.session), &body.to_string())
    }

    /// Returns the value of a JavaScript expression.
    pub fn eval(&self, script: &str) -> Value {
        self.post("/execute/sync", &json!({"script": format!("return {script}"), "args": []}))
    }

    fn devtools(&self, command: &str, parameters: Value) {
        self.post("/goog/cdp/execute", &json!({"cmd": command, "params": parameters}));
    }

    /// Emulates a screen of this width with this colour scheme.
    pub fn look(&self, width: u32, scheme: &str) {
        let screen = json!({"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": width < 600});
        self.devtools("Emulation.setDeviceMetricsOverride", screen);
        let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        self.devtools("Emulation.setEmulatedMedia", json!({"media": "", "features": features}));
    }

    /// Waits until the page has been rendered after scrolling, and event handlers have run.
    pub fn settle(&self) {
        let script = "const [done, frame] = [arguments[0], requestAnimationFrame];
            frame(() => frame(() => frame(() => done(0))));";
        self.post("/execute/async", &json!({"script": script, "args": []}));
    }

    /// Waits up to a hundred frames for a condition, and returns whether it became true. The page may handle an event
    /// after the response to the click.
    pub fn comes_true(&self, condition: &str) -> bool {
        let script = format!(
            "const [done, frame] = [arguments[0], requestAnimationFrame];
            const look = (left) => ({condition}) ? done(true) : left ? frame(() => look(left - 1)) : done(false);
            look(100);"
        );
        self.post("/execute/async", &json!({"script": script, "args": []})) == true
    }

    fn element(&self, selector: &str) -> String {
        let found = self.post("/element", &json!({"using": "css selector", "value": selector}));
        let id = found.as_object().and_then(|it| it.values().next()).and_then(Value::as_str);
        id.unwrap_or_else(|| panic!("no {selector}")).to_owned()
    }

    /// Clicks an element like a user: fails if another element covers it.
    pub fn click(&self, selector: &str) {
        self.post(&format!("/element/{}/click", self.element(selector)), &json!({}));
    }

    /// Moves the pointer to the middle of an element.
    pub fn hover(&self, selector: &str) {
        let origin = json!({"element-6066-11e4-a52e-4f735466cecf": self.element(selector)});
        let to = json!({"type": "pointerMove", "duration": 0, "x": 0, "y": 0, "origin": origin});
        let mouse = json!({"type": "pointer", "id": "mouse", "parameters": {"pointerType": "mouse"}, "actions": [to]});
        self.post("/actions", &json!({"actions": [mouse]}));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Deleting the session also ends the browser. Without a session there is no browser.
        if !self.session.is_empty() && !std::thread::panicking() {
            self.ask("DELETE", &self.session, "");
        }
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}

/// A directory that is removed on drop.
pub struct Folder(pub PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
