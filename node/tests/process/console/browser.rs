//! A real browser for tests of the web console: Chromium, driven by ChromeDriver.

use std::{
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
    process::{Command, Stdio},
};

use serde_json::{Value, json};
use thirtyfour::{By, ChromeCapabilities, ChromiumLikeCapabilities as _, Key, LoggingPrefsLogLevel, TypingData, WebDriver};

use crate::{console::showcase::wants_pictures, examples::scenarios::Running, harness::*};

/// Flags for Chromium: no window, no network access of its own, and no other host than this machine.
const FLAGS: [&str; 15] = [
    "--headless",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE 127.0.0.1",
    "--window-size=1440,900",
    // Even without a window, Chromium would paint and animate its toolbar, and start processes in advance.
    "--kiosk",
    "--animation-duration-scale=0",
    "--disable-smooth-scrolling",
    "--disable-features=SpareRendererForSitePerProcess,WebUIOmniboxPopup,WebUIOmniboxAimPopup,InitialWebUI",
];

pub struct Browser {
    /// The session is closed before the driver ends.
    pub web: WebDriver,
    _driver: Running,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub async fn start() -> Self {
        let [chromium, driver] =
            ["chromium", "chromedriver"].map(|name| program(name).unwrap_or_else(|| panic!("{name} is not installed")));
        let port = reserved_port();
        let mut command = Command::new(driver);
        command.arg(format!("--port={port}")).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let driver = Running(command.spawn().unwrap());
        let http = quorus_node_base::net::http_client::builder().no_proxy().build().unwrap();
        let address = format!("http://127.0.0.1:{port}");
        eventually("ChromeDriver answers", || async { http.get(format!("{address}/status")).send().await.ok() }).await;

        let profile = tempfile::tempdir().unwrap();
        let mut wanted = ChromeCapabilities::new();
        wanted.set_binary(chromium.to_str().unwrap()).unwrap();
        wanted.set_browser_log_level(LoggingPrefsLogLevel::Severe).unwrap();
        wanted.add_arg(&format!("--user-data-dir={}", profile.path().display())).unwrap();
        FLAGS.iter().for_each(|flag| wanted.add_arg(flag).unwrap());
        if wants_pictures() {
            wanted.add_arg("--hide-scrollbars").unwrap();
        }
        // Chromium does not start as root with its sandbox.
        if std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
            wanted.add_arg("--no-sandbox").unwrap();
        }
        let web = WebDriver::builder(address, wanted).client(http).await.unwrap();
        let browser = Self { web, _driver: driver, _profile: profile };
        browser.resize(1440, 900).await;
        browser
    }

    /// Sets the size of the area in which pages are shown.
    pub async fn resize(&self, width: u32, height: u32) {
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.web.cdp().send_raw("Emulation.setDeviceMetricsOverride", size).await.unwrap();
    }

    /// Chooses the colour scheme, `light` or `dark`.
    pub async fn prefer(&self, scheme: &str) {
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.web.cdp().send_raw("Emulation.setEmulatedMedia", media).await.unwrap();
    }

    /// Opens a page, and waits until it is loaded.
    pub async fn open(&self, address: &str) {
        self.web.goto(address).await.unwrap();
    }

    /// Runs a script in the page, and returns its value. `None` while the next page is loading.
    pub async fn ask(&self, script: &str) -> Option<Value> {
        Some(self.web.execute(script, Vec::new()).await.ok()?.json().clone())
    }

    /// Runs an asynchronous script. It must pass its value to the function `done`.
    pub async fn wait_for(&self, script: &str) -> Value {
        let script = format!("const done = arguments[0]; {script}");
        self.web.execute_async(script, Vec::new()).await.unwrap().json().clone()
    }

    /// Waits until the page is loaded and the script returns true in it.
    pub async fn until(&self, what: &str, script: &str) {
        let script = format!("if (document.readyState !== 'complete') return false; {script}");
        eventually(what, || async { (self.ask(&script).await? == json!(true)).then_some(()) }).await;
    }

    /// Waits until the page shows a text.
    pub async fn shows(&self, text: &str) {
        let script = format!("return document.body.innerText.includes({})", json!(text));
        self.until(&format!("the page shows {text:?}"), &script).await;
    }

    /// Clicks on an element, as soon as it is there.
    pub async fn click(&self, selector: &str) {
        eventually(&format!("{selector} can be clicked"), || async { self.web.find(By::Css(selector)).await.ok()?.click().await.ok() })
            .await;
    }

    /// Presses keys.
    pub async fn press(&self, keys: impl Into<TypingData>) {
        self.web.action_chain().send_keys(keys).perform().await.unwrap();
    }

    /// Presses the tab key until the focus is on an element.
    pub async fn tab_to(&self, selector: &str) {
        let is_there = format!("return document.activeElement.matches({})", json!(selector));
        for _ in 0..100 {
            if self.ask(&is_there).await == Some(json!(true)) {
                return;
            }
            self.press(Key::Tab).await;
        }
        panic!("the tab key does not reach {selector}");
    }

    /// The errors that the browser has reported since the last call.
    pub async fn errors(&self) -> Vec<String> {
        self.web.browser_log().await.unwrap().into_iter().map(|entry| entry.message).collect()
    }

    pub async fn quit(self) {
        self.web.quit().await.unwrap();
    }
}

/// Finds a program in `PATH`.
fn program(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|folder| folder.join(name)).find(|path| path.is_file())
}
