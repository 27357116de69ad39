//! Tests the page in a real browser: a headless Chromium, driven by ChromeDriver, opens it from disk and clicks through
//! it.
//!
//! Needs `chromium` and `chromedriver` in `PATH` (Debian's packages `chromium` and `chromium-driver`).

use super::tests;
use super::webdriver::{Browser, Folder};
use crate::probes::tests::S;
use crate::summary::tests::violated;
use crate::{Report, Timeline, Trial, grid};
use record::{ClusterEvent, Container};
use serde_json::json;
use std::fs;
use std::path::Path;

fn page(folder: &Path) -> String {
    let (summary, trials) = tests::twenty();
    let html = Report { run: &tests::run(), summary: &summary, previous: None }.page(&trials, None);
    let path = folder.join("index.html");
    fs::write(&path, html).expect("a file");
    format!("file://{}", path.display())
}

/// Script for the contrast of two computed colours. It is 21 for black and white.
const CONTRAST: &str = "((a, b) => {
    const light = (text) => text.match(/[\\d.]+/g).slice(0, 3).map((it) => it / 255)
        .map((it) => it <= 0.04045 ? it / 12.92 : ((it + 0.055) / 1.055) ** 2.4)
        .reduce((sum, it, i) => sum + it * [0.2126, 0.7152, 0.0722][i], 0.05);
    const [x, y] = [light(a), light(b)];
    return Math.max(x, y) / Math.min(x, y);
})";

#[test]
#[ignore = "nightly: needs chromium and chromedriver"]
fn a_reader_clicks_through_the_page() {
    let browser = Browser::start();
    let folder = Folder(std::env::temp_dir().join(format!("seaworthy-page-{}", std::process::id())));
    fs::create_dir_all(&folder.0).expect("a folder");
    let url = page(&folder.0);

    for (width, scheme) in [(390, "light"), (390, "dark"), (1280, "light"), (1280, "dark")] {
        browser.look(width, scheme);
        browser.post("/url", &json!({"url": url}));
        browser.eval("document.querySelectorAll('details').forEach((it) => it.open = true)");
        assert_eq!(browser.eval("innerWidth"), width, "the screen is as wide as asked for");
        let widest = browser.eval("document.documentElement.scrollWidth");
        assert!(widest.as_u64() <= Some(u64::from(width)), "{widest} px wide at {width} px, {scheme}");
        for selector in ["main h1", "section p.note", ".pill.bad", ".tile small", "pre", ".jump"] {
            let script = format!(
                "(() => {{
                    const it = document.querySelector({selector:?});
                    let ground = it;
                    const clear = (it) => getComputedStyle(it).backgroundColor === 'rgba(0, 0, 0, 0)';
                    while (clear(ground)) ground = ground.parentElement;
                    return {CONTRAST}(getComputedStyle(it).color, getComputedStyle(ground).backgroundColor);
                }})()"
            );
            let contrast = browser.eval(&script).as_f64();
            assert!(contrast >= Some(4.5), "{selector} has a contrast of {contrast:?}, {scheme}");
        }
    }
    let dark = browser.eval("getComputedStyle(document.body).backgroundColor");
    browser.look(1280, "light");
    assert_ne!(browser.eval("getComputedStyle(document.body).backgroundColor"), dark);

    // On a phone, with only the first trial open.
    browser.look(390, "light");
    browser.post("/url", &json!({"url": url}));
    let drawn = "getComputedStyle(document.querySelector('#seed-3 .m.fault')).display !== 'none'";
    assert_eq!(browser.eval(drawn), true);
    browser.click("#seed-3 [data-hide=fault]");
    assert_eq!(browser.eval(drawn), false, "what is switched off is gone");
    browser.click("#seed-3 [data-hide=fault]");
    assert_eq!(browser.eval(drawn), true);

    let flag = "document.getElementById('first-3').querySelector('line').getBoundingClientRect().x";
    let seen = format!(
        "(() => {{
            const it = document.querySelector('#seed-3 .scroll').getBoundingClientRect();
            return it.left < {flag} && {flag} < it.right;
        }})()"
    );
    assert_eq!(browser.eval(&seen), true, "a timeline opens at its failure");
    browser.eval("document.querySelector('#seed-3 .scroll').scrollLeft = 0");
    assert_eq!(browser.eval(&seen), false, "the failure is beyond the edge of a phone's screen");
    browser.click("#seed-3 .jump");
    assert_eq!(browser.eval(&seen), true, "a jump brings it into sight");
    browser.click("#seed-3 .next");
    assert_eq!(
        browser.eval("document.querySelector('#seed-3 .flag.here > title')?.textContent?.startsWith('C6')"),
        true
    );

    // The label is at the start of the mark, which is out of sight after scrolling past it.
    let place = "(() => {
        const it = document.querySelector('#seed-3 .scroll');
        const [edge, mark, name] =
            ['.names', '.m.fault > rect', '.m.fault text']
                .map((part) => it.querySelector(part).getBoundingClientRect());
        return {past: mark.left + mark.width / 2 - edge.right, name: Math.round(name.left - edge.right)};
    })()";
    let past = &browser.eval(place)["past"];
    browser.eval(&format!("document.querySelector('#seed-3 .scroll').scrollBy({past}, 0)"));
    browser.settle();
    assert_eq!(browser.eval(place)["name"], 3, "a name stays in sight");

    browser.click("#seed-3 .jump");
    // Near the lower edge of the screen, a hover would scroll the page, and tips disappear while scrolling.
    browser.eval("document.getElementById('first-3').scrollIntoView({block: 'center'})");
    browser.settle();
    browser.hover("#first-3 text");
    // Pointer moves take effect in the next frame.
    browser.settle();
    let tip = "document.getElementById('tip').hidden ? '' : document.getElementById('tip').textContent";
    let told = browser.eval(tip);
    assert!(told.as_str().is_some_and(|it| it.starts_with("C2 at 55.000 s: </svg>")), "{told}");

    assert_eq!(browser.eval("document.getElementById('seed-10').open"), false);
    browser.click("#findings a[href='#seed-10']");
    assert!(browser.comes_true("document.getElementById('seed-10').open"), "a link opens its trial");

    assert_eq!(browser.eval("typeof window.hacked"), "undefined", "no text of a record runs");
    assert_eq!(browser.eval("performance.getEntriesByType('resource').length"), 0, "nothing is fetched");
    assert_eq!(browser.post("/se/log", &json!({"type": "browser"})), json!([]), "the browser complains of nothing");
}

/// Returns the page of a whole matrix, with the timeline of a trial that has many flags and a failed container.
fn matrix_page() -> String {
    let mut trial = grid::tests::trial(3);
    for index in 0..30 {
        let guarantee = trial.verdicts[index % trial.verdicts.len()].guarantee;
        violated(&mut trial, guarantee, (71 + index as u64) * S, "late");
    }
    let cluster = json!({"nodes": 2, "zones": 2, "apps": 1, "pods": 1, "writes_per_ks": 1, "calls_per_s": 1});
    trial.config.cluster = serde_json::from_value(cluster).unwrap();
    let container = |at_ns, id: &str| Container {
        address: None,
        at_ns,
        node: 0,
        pod_uid: id.into(),
        name: id.into(),
        id: id.into(),
    };
    trial.cluster.cluster_events = vec![
        ClusterEvent::Started(container(S, "a")),
        ClusterEvent::Started(container(S, "b")),
        ClusterEvent::Exited { container: container(50 * S, "a"), code: 1 },
    ];
    let mut summary = grid::tests::summary(1..=faults::matrix::cases().count() as u64);
    summary.add(&trial, 1);
    let trials = [Trial { timeline: Timeline::of(&trial), shrunk: None }];
    Report { run: &tests::run(), summary: &summary, previous: None }.page(&trials, None)
}

#[test]
#[ignore = "nightly: needs chromium and chromedriver"]
fn a_reader_sees_the_grid_on_one_screen_and_no_covered_label() {
    let folder = Folder(std::env::temp_dir().join(format!("seaworthy-grid-{}", std::process::id())));
    fs::create_dir_all(&folder.0).expect("a folder");
    let path = folder.0.join("index.html");
    fs::write(&path, matrix_page()).expect("a file");
    let browser = Browser::start();
    for width in [390, 1280] {
        browser.look(width, "light");
        browser.post("/url", &json!({"url": format!("file://{}", path.display())}));
        assert_eq!(browser.eval(&format!("document.documentElement.scrollWidth <= {width}")), true);
    }
    let heights = browser.eval("[document.getElementById('grid').offsetHeight, innerHeight]");
    assert_eq!(browser.eval("document.getElementById('grid').offsetHeight < innerHeight * 0.8"), true, "{heights}");

    let shown = "[...document.querySelectorAll('#grid pre')].filter((it) => it.offsetHeight).map((it) => it.innerText)";
    browser.click(".grid a.bad");
    assert_eq!(browser.eval(shown), json!(["cargo trial replay --seed 2 --rate 40"]));
    browser.click("#cell-2 .close");
    assert_eq!(browser.eval(shown), json!([]));

    browser.click("#seed-3 summary");
    let style = |selector: &str, name: &str| {
        browser.eval(&format!("getComputedStyle(document.querySelector({selector:?})).{name}"))
    };
    assert_ne!(style("tr.bad .skipped", "color"), style("tr.bad div.f", "color"));
    assert_eq!(style(".cont.failed rect", "fill"), style(".cont.ok rect", "fill"), "only its end is marked");
    let are_apart = "[...document.querySelectorAll('.flag text, .healed text')]
        .map((it) => it.getBoundingClientRect())
        .every((a, _, all) => a.width > 0 && all.every((b) =>
            a === b || a.right <= b.left || b.right <= a.left || a.bottom <= b.top || b.bottom <= a.top))";
    assert_eq!(browser.eval(are_apart), true);
}
