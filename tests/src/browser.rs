//! A real Chromium, driven through WebDriver.
//!
//! With `E2E_SCREENSHOTS=DIR`, [`Browser::check`] also saves pictures of each page.

use crate::command::{Background, program, target};
use crate::roles::free_address;
use crate::{http, processes, until};
use base64::Engine as _;
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_secs(120);
/// The key of an element's reference in WebDriver.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
const WIDE: u32 = 1280;
/// How each page is checked: a name, the width and the theme.
const LOOKS: [(&str, u32, &str); 3] =
    [("phone", 320, "light"), ("dark", WIDE, "dark"), ("light", WIDE, "light")];
/// Chromium must reach nothing but the test's own servers.
const OPTIONS: [&str; 9] = [
    "--headless=new",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-crash-reporter",
    "--no-proxy-server",
    "--hide-scrollbars",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
];
/// Holds the page's updates back, by replacing the function of `console.js` that applies them.
const HOLD: &str = "window.held ??= { show }; window.show = (next) => { window.held.next = next; };";
/// Applies the last update that was held back, if this is still the same page.
const RELEASE: &str = "const { held } = window; delete window.held;
                       if (held) { window.show = held.show; if (held.next) show(held.next); }";

/// A browser with one tab and a new profile.
pub struct Browser {
    dir: TempDir,
    address: SocketAddr,
    session: String,
    _driver: Background,
}

impl Browser {
    /// Starts it. It accepts any certificate.
    #[track_caller]
    pub fn start() -> Self {
        let dir = tempfile::Builder::new().prefix("quoin-browser-").tempdir().expect("a temporary directory");
        let address = free_address();
        let mut driver = program("chromedriver", &[&format!("--port={}", address.port())]);
        let driver = Background::start(driver.env("HOME", dir.path()).env("TMPDIR", dir.path()));
        until("chromedriver to listen", PATIENCE, || http::send(address, "GET /status", &[], ""));
        let mut options = OPTIONS.map(str::to_owned).to_vec();
        options.push(format!("--user-data-dir={}", dir.path().join("profile").display()));
        // Chromium has no sandbox for root.
        options.extend(rustix::process::geteuid().is_root().then(|| "--no-sandbox".to_owned()));
        let wanted = json!({
            "acceptInsecureCerts": true,
            "timeouts": { "script": 50_000 },
            "goog:loggingPrefs": { "browser": "WARNING" },
            "goog:chromeOptions": { "args": options },
        });
        let mut browser = Self { dir, address, session: "/session".to_owned(), _driver: driver };
        let session = browser.must("", &json!({ "capabilities": { "alwaysMatch": wanted } }));
        browser.session = format!("/session/{}", session["sessionId"].as_str().expect("a session"));
        browser.look(WIDE, 900, "light");
        browser.devtools(
            "Browser.setDownloadBehavior",
            &json!({ "behavior": "allow", "downloadPath": browser.downloads() }),
        );
        browser
    }

    /// The directory in which downloads arrive.
    pub fn downloads(&self) -> &Path {
        self.dir.path()
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value, String> {
        let answer =
            http::send(self.address, &format!("POST {}{path}", self.session), &[], &body.to_string())?;
        let mut all: Value =
            serde_json::from_slice(&answer.body).map_err(|error| format!("{path}: {error}"))?;
        if answer.code == 200 {
            Ok(all["value"].take())
        } else {
            Err(format!("{path}: {}", all["value"]["message"]))
        }
    }

    #[track_caller]
    fn must(&self, path: &str, body: &Value) -> Value {
        self.post(path, body).expect("the browser obeys")
    }

    #[track_caller]
    fn devtools(&self, method: &str, params: &Value) -> Value {
        self.must("/goog/cdp/execute", &json!({ "cmd": method, "params": params }))
    }

    /// The same as [`Browser::script`], inside [`until`].
    ///
    /// # Errors
    /// The script has failed, perhaps only because the page is being left or updated.
    pub fn try_script(&self, script: &str) -> Result<Value, String> {
        self.post("/execute/sync", &json!({ "script": script, "args": [] }))
    }

    /// Runs the body of a function in the page, and returns its result.
    #[track_caller]
    pub fn script(&self, script: &str) -> Value {
        self.try_script(script).expect("the script runs")
    }

    /// Goes to an address.
    #[track_caller]
    pub fn open(&self, url: &str) {
        self.must("/url", &json!({ "url": url }));
    }

    /// Waits until the page shows this text by itself, and returns all of its text.
    #[track_caller]
    pub fn until_shown(&self, text: &str) -> String {
        until(&format!("the page to show {text:?}"), PATIENCE, || {
            let shown =
                self.try_script("return document.body.innerText")?.as_str().unwrap_or_default().to_owned();
            if shown.contains(text) { Ok(shown) } else { Err(shown) }
        })
    }

    #[track_caller]
    fn with_element(&self, xpath: &str, act: impl Fn(&str) -> Result<Value, String>) {
        until(xpath, PATIENCE, || {
            // The driver clicks where the element was a moment ago, and an update could add a row above it.
            self.try_script(HOLD)?;
            let done = match self.post("/element", &json!({ "using": "xpath", "value": xpath })) {
                Ok(found) => act(&format!("/element/{}", found[ELEMENT].as_str().unwrap_or_default())),
                Err(_) => Err(format!("{:?}", self.try_script("return document.body.innerText"))),
            };
            // This may fail while the page is being left, which is no reason to act again.
            let _ = self.try_script(RELEASE);
            done
        });
    }

    /// Clicks the first link or button with this text, as soon as there is one.
    #[track_caller]
    pub fn click(&self, text: &str) {
        self.click_in("", text);
    }

    /// The same within the row of a table that contains the text `row`.
    #[track_caller]
    pub fn click_in_row(&self, row: &str, text: &str) {
        self.click_in(&format!("//tr[contains(., '{row}')]"), text);
    }

    #[track_caller]
    fn click_in(&self, scope: &str, text: &str) {
        let xpath =
            format!("{scope}//*[self::a or self::button or self::summary][normalize-space() = '{text}']");
        self.with_element(&xpath, |element| self.post(&format!("{element}/click"), &json!({})));
    }

    /// Replaces the text in the field with this label.
    #[track_caller]
    pub fn fill(&self, label: &str, text: &str) {
        self.with_element(
            &format!("//input[@aria-label = '{label}' or @id = //label[. = '{label}']/@for]"),
            |element| {
                self.post(&format!("{element}/clear"), &json!({}))?;
                self.post(&format!("{element}/value"), &json!({ "text": text }))
            },
        );
    }

    /// Presses Tab until the focus is on something with this text, and then Enter.
    #[track_caller]
    pub fn choose_by_keyboard(&self, text: &str) {
        let press = |key: &str| {
            let actions = ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
            self.must(
                "/actions",
                &json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": actions }] }),
            );
        };
        until(&format!("the focus to reach {text:?}"), PATIENCE, || {
            press("\u{e004}");
            let focused = self.try_script("return document.activeElement.innerText")?;
            if focused == text { Ok(()) } else { Err(focused.to_string()) }
        });
        press("\u{e007}");
    }

    #[track_caller]
    fn look(&self, width: u32, height: u64, theme: &str) {
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.devtools("Emulation.setDeviceMetricsOverride", &metrics);
        self.devtools(
            "Emulation.setEmulatedMedia",
            &json!({ "features": [{ "name": "prefers-color-scheme", "value": theme }] }),
        );
    }

    /// Fails unless each of these texts can be seen without scrolling, on a small phone and on a laptop.
    #[track_caller]
    pub fn check_first_screen(&self, texts: &[&str]) {
        for (width, height) in [(360, 640), (WIDE, 650)] {
            self.look(width, height, "light");
            let unseen = self.script(&format!(
                "const isSeen = (one) => one.checkVisibility() && one.getBoundingClientRect().bottom <= innerHeight;
                 const seen = [...document.querySelectorAll('main :is(span, a)')].filter(isSeen);
                 return {}.filter((text) => !seen.some((one) => one.textContent.includes(text)));",
                json!(texts)
            ));
            assert_eq!(unseen, json!([]), "{width} by {height}");
        }
        self.look(WIDE, 900, "light");
    }

    /// Fails if the page has an accessibility error or is too wide, on a phone or in either theme. Also calls
    /// [`Browser::check_log`].
    #[track_caller]
    pub fn check(&self, name: &str) {
        let axe = target().join("quoin-tools/web-1/node_modules/axe-core/axe.min.js");
        let axe = fs::read_to_string(axe).expect("`cargo xtask tools` fetches axe-core");
        // WebDriver takes more than twice as long to pass on so large a script.
        self.devtools("Runtime.evaluate", &json!({ "expression": axe }));
        for (look, width, theme) in LOOKS {
            self.look(width, 900, theme);
            self.save_picture(&format!("{name}-{look}"), width, theme);
            // The themes differ only in their colours.
            let rules =
                if theme == "dark" { "['color-contrast', 'link-in-text-block']" } else { "undefined" };
            // The page's own updates would change it under axe's hands.
            self.script(HOLD);
            let found = self.script(&format!(
                "const {{ violations }} = await axe.run({{ runOnly: {rules}, preload: false, resultTypes: ['violations'] }});
                 const {{ scrollWidth, clientWidth }} = document.documentElement;
                 return violations.flatMap((one) => one.nodes.map((node) => `${{one.id}}: ${{node.html}} ${{node.failureSummary}}`))
                     .concat(scrollWidth > clientWidth ? [`it is ${{scrollWidth}} pixels wide`] : []);",
            ));
            self.script(RELEASE);
            assert_eq!(found, json!([]), "{name}, {look}");
        }
        self.check_log();
    }

    /// Fails if there was a script error or a violation of the content security policy since the last call.
    #[track_caller]
    pub fn check_log(&self) {
        let log = self.must("/se/log", &json!({ "type": "browser" }));
        // A refusal with its own page is logged, too.
        let errors: Vec<&Value> =
            log.as_array().expect("a list").iter().filter(|entry| entry["source"] != "network").collect();
        assert!(errors.is_empty(), "{errors:#?}");
    }

    #[track_caller]
    fn save_picture(&self, name: &str, width: u32, theme: &str) {
        let Some(dir) = std::env::var_os("E2E_SCREENSHOTS") else { return };
        self.look(width, self.script("return document.body.scrollHeight").as_u64().expect("a height"), theme);
        let picture = self.devtools("Page.captureScreenshot", &json!({}));
        let png =
            base64::engine::general_purpose::STANDARD.decode(picture["data"].as_str().expect("a picture"));
        fs::write(Path::new(&dir).join(format!("{name}.png")), png.expect("Base64")).expect("a file");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = http::send(self.address, &format!("DELETE {}", self.session), &[], "");
        processes::kill_all_of(self.dir.path());
    }
}
