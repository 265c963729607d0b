"""The run page in Chromium: what it shows, and how it is operated."""

import pytest

from quorate.consensus.raft.messages import VoteReply
from quorate.lab.campaigns.pages import record
from quorate.runpage import writer
from quorate.runpage.page import write_page
from support.legibility import canvas_texts, cut_off
from support.recorded_runs import partition, seeded, violation

pytestmark = pytest.mark.process
HEADLINES = "page.run.steps.map(step => step.headline)"
BAD_STEPS = "page.run.steps.filter(step => step.isBad).map(step => step.headline)"
PICTURE = "$('picture').toDataURL()"


@pytest.fixture
def show(browser, tmp_path):
    def show(*runs, at=""):
        write_page(tmp_path / "run.html", *runs)
        browser.open(tmp_path / "run.html", at)
        return tmp_path / "run.html"

    return show


@pytest.fixture(scope="module")
def repair():
    return partition()


def text_of(browser, selector):
    return " ".join(browser.text(selector).split())


def test_a_violation_opens_with_its_claim_cause_node_and_entry(browser, show):
    """The page loads nothing else, and the cause is one click away."""
    browser.emulate(1280, 520)
    path = show(violation()[1])
    assert browser.evaluate("$('stage').scrollTop") > 0  # to node 3
    assert [url for url in browser.requests if not url.startswith("data:")] == [path.as_uri()]
    assert browser.text("#headline") == "Violated: leader completeness"
    assert "An entry committed in a term is in the logs" in browser.text("#reason")
    assert text_of(browser, ".node.named") == "3 leader term 2"
    assert browser.text(".cell.named b").split() == ["a=2", "a=2", "no-op"]
    browser.click("#cause")
    assert browser.text("#headline").endswith("node 3 in term 2, although its own log is newer.")
    assert browser.text(".role").split() == ["down", "follower", "candidate"]
    browser.click("#more")
    assert "isolate 3" in browser.text("dialog[open]")


def test_a_partition_shows_two_logs_and_lost_messages(browser, show, repair):
    """The minority's entries are not committed, and pointing at a cross says why."""
    show(repair, at="t=1")
    assert text_of(browser, ".log:nth-child(1) .stored") == "x=2 t1 y=3 t1"
    applied = text_of(browser, ".log:nth-child(3) .applied")
    assert applied.endswith("internal t1 x=1 t1 no-op t2 x=4 t2")
    assert "The network is cut: 1 2 | 3 4 5." in browser.evaluate(HEADLINES)
    labels = canvas_texts(browser)
    assert {"5: write x 2", "3: write x 4 → True"} <= set(labels)  # no reply before its time
    x, y = browser.evaluate("""(() => {
      const {path} = page.lanes.targets.find(t => t.item.fate == "cut" && t.path[0] > 0);
      const box = $("picture").getBoundingClientRect();
      return [box.x + path[2], box.y + path[3]];
    })()""")
    browser.mouse("mouseMoved", x, y)
    assert "lost: the link is cut" in browser.text("#tip")


def test_keys_buttons_and_slider_move_through_the_run(browser, show, repair):
    """It opens at the log repair; steps are reversible; playing stops at the end."""
    show(repair)
    first, picture = browser.text("#headline"), browser.evaluate(PICTURE)
    assert "discards its entries" in first
    browser.press("ArrowRight", shift=True)
    assert browser.text("#headline") == browser.text("#steps .now span") != first
    assert browser.evaluate(PICTURE) != picture
    browser.press("ArrowLeft", shift=True)
    assert browser.text("#headline") == first
    browser.click("#overview", across=0.9)
    assert float(browser.text("#clock").split()[0]) == pytest.approx(1.35, abs=0.01)
    for key in "]]]] ":
        browser.press(key)
    browser.wait_for("!page.view.isPlaying")
    assert browser.text("#headline") == "The run ends."
    browser.press("Home")
    browser.click("#next")
    assert "hears no leader" in browser.text("#headline")


def test_the_address_links_to_the_moment(browser, show, repair):
    """Step, zoom, axis, node and theme come back; nonsense in a link is ignored."""
    path = show(repair, at="t=x&zoom=-1&run=9&step=1e9&node=77&theme=%3C")
    assert "discards" in browser.text("#headline")
    for key in ("+", "e", "2", "ArrowLeft", "d"):
        browser.press(key)
    link = browser.wait_for("location.hash.includes('dark') && location.hash")
    before = browser.text("#caption, #stage"), browser.evaluate(PICTURE)
    browser.open(path, link)
    assert (browser.text("#caption, #stage"), browser.evaluate(PICTURE)) == before


def test_a_story_goes_from_note_to_note_and_on_to_the_next_tab(browser, show):
    """Notes of the same moment are separate steps."""
    story = partition(tab="with the rule")
    story.note("First", "Because.", nodes=[4], at_us=500_000)
    story.note("Second", at_us=500_000)
    show(story, violation()[1])
    assert text_of(browser, "#caption") == "0.500 s step 1 of 2 First Because."
    assert browser.text(".node.named b") == "4"
    browser.press("ArrowRight")
    assert browser.text("#headline") == "Second"
    browser.press("ArrowRight")
    assert browser.text("#headline").startswith("Violated")
    browser.click("#tabs button")
    assert browser.text("#headline") == "First"


def test_recorded_text_stays_text(browser, show):
    """Markup in titles, labels and violations is shown as typed."""
    text = '</script><!--<u>"$script&amp;é'
    run = partition(title=text, again=text)
    run.events = [(*line[:4], text) if line[1] == "e" else line for line in run.events]
    run.violated(text, text, text)
    show(run)
    for part in ("#title", "#headline", "#reason", "#steps", "#again", ".cell"):
        assert text in browser.text(part)
    assert browser.evaluate("document.querySelectorAll('u').length") == 0


@pytest.mark.parametrize(
    ("engine", "workload", "word"),
    [
        ("raft", "tree", "term"),
        ("raft", "locks", "term"),
        ("paxos", "cells", "ballot"),
        ("zab", "cells", "epoch"),
    ],
)
def test_the_page_ends_in_the_state_of_the_engines(browser, show, engine, workload, word):
    """After faults of all kinds, the page has each node's real log, and blames no step."""
    runs = []
    show(record(seeded(7, engine=engine, workload=workload), watch=runs.append)[1])
    for host in runs[0].cluster.living():
        real = host.replica.engine.state
        shown = browser.evaluate(f"page.run.state({host.node_id})")
        assert [shown[key] for key in ("epoch", "last", "commit")] == [
            real.term,
            real.log.last_index,
            real.commit_index,
        ]
        held = [entry for entry in real.log.entries if entry.index > shown["base"]]
        epochs = browser.evaluate(f"{[e.index for e in held]}.map(i => epochAt({shown['log']}, i))")
        assert epochs == [entry.epoch for entry in held]
    assert browser.evaluate(BAD_STEPS) == []
    headlines = " ".join(browser.evaluate(HEADLINES))
    assert f"becomes leader of {word} " in headlines
    assert "undefined" not in headlines


@pytest.mark.parametrize(
    ("engine", "arrows", "node", "cell", "step"),
    [
        ("raft", "RequestVote Vote Append", "follower term 1", "t1", "commits entry 3"),
        (
            "paxos",
            "Prepare Promise Accept",
            "acceptor promised ballot {0} accepted ballot {0}",
            "b{0}",
            "learns the chosen value of slot 3",
        ),
        (
            "zab",
            "NEWEPOCH ACK-E PROPOSE",
            "follower promised epoch 1 accepted epoch 1",
            "1:3",
            "commits proposal 3",
        ),
    ],
)
def test_each_engine_has_its_own_words(browser, show, engine, arrows, node, cell, step):
    """Arrows have names while there is room, and the page fits a phone."""
    show(partition(engine), at="t=0.3&zoom=all")
    ballot = browser.evaluate("page.run.state(4, page.view.line).epoch")
    assert node.format(ballot) in text_of(browser, ".node")
    assert f"x=1 {cell.format(ballot)}" in text_of(browser, ".log")
    assert step in " ".join(browser.evaluate(HEADLINES))
    names = set()
    browser.evaluate("page.view.zoomBy(12 / page.view.zoom)")
    for at_us in (50_000, 250_000):
        browser.evaluate(f"page.view.goToTime({at_us})")
        names.update(canvas_texts(browser))
    assert set(arrows.split()) <= names
    browser.emulate(360, 740)
    assert cut_off(browser) == []
    browser.evaluate("$('title').style = 'overflow: hidden; white-space: nowrap; max-width: 20px'")
    assert cut_off(browser) == ["Seed 2"]


def test_a_run_that_gets_its_lines_in_parts_ends_the_same(browser, show, repair):
    """Steps, requests, cuts and messages are those of the run that is read at once."""
    show(repair)
    parts, whole = browser.evaluate("""(() => {
      const [head, ...lines] = page.texts[0].trim().split("\\n").map(line => JSON.parse(line));
      const live = new Run(true);
      while (lines.length) live.add(head, lines.splice(0, 37));
      return [live, page.run].map(run => [run.steps, run.requests, run.cuts, run.messages]
        .map(items => items.map(({ at, end, headline, fate }) => [at, end, headline, fate])));
    })()""")
    assert all(whole)
    assert parts == whole


@pytest.mark.parametrize(("supporters", "is_split"), [((3,), True), ((3, 4), False)])
def test_a_majority_that_comes_too_late_is_not_a_split_vote(browser, show, supporters, is_split):
    """Two of five nodes campaign, and neither becomes leader."""
    run = partition()
    now_us = run.events[-1][0]
    run.events += [(now_us, "n", node, {"r": "C", "t": 8, "v": node}) for node in (1, 2)]
    for voter in (*supporters, 2):
        run.sent_message(voter, 1, VoteReply(8, 8, False, voter != 2))
    run.events.append((now_us, "n", 1, {"t": 9}))
    show(run)
    assert browser.text("#headline").startswith("Split vote: nodes 1 and 2") == is_split


def test_second_votes_and_deleted_commits_are_marked(browser, show):
    """The page finds these without a checker."""
    run = partition()
    run.sent_message(4, 1, VoteReply(2, 2, False, True))
    run.events.append((run.events[-1][0], "n", 5, {"log": [2]}))
    show(run)
    assert browser.evaluate(BAD_STEPS) == [
        "Node 4 votes for node 1 in term 2, although it has voted for node 3.",
        "Node 5 deletes committed entry 3.",
    ]


def test_shortened_and_empty_runs_open(browser, show, repair, monkeypatch):
    """The messages that a long run keeps have the right ends."""
    messages = "page.run.messages.map(m => [m.at, m.end, m.from, m.to, m.fate])"
    show(repair)
    complete = browser.evaluate(messages)
    monkeypatch.setattr(writer, "MESSAGES_KEPT", 50)
    show(partition(), writer.RunWriter(lambda: 0), at="t=0.2")
    kept = browser.evaluate(messages)
    assert 40 < len(kept) <= 100
    assert kept == complete[-len(kept) :]
    assert "messages are kept from" in browser.text("#hint")
    browser.click("#tabs :last-child")
    assert "0 nodes" in browser.text("#facts")


def luminance(colour):
    channels = [byte / 255 for byte in bytes.fromhex(colour[1:])]
    r, g, b = (c / 12.92 if c <= 0.04045 else ((c + 0.055) / 1.055) ** 2.4 for c in channels)
    return 0.2126 * r + 0.7152 * g + 0.0722 * b


@pytest.mark.parametrize("dark", [False, True])
def test_text_has_contrast_and_fits_a_small_window(browser, show, repair, dark):
    """Both themes reach WCAG's 4.5:1, and the key gives the same colours as the system."""
    browser.emulate(900, 600, dark=dark)
    show(repair)
    theme = browser.evaluate("page.theme")
    assert (luminance(theme["panel"]) < 0.05) == dark
    pairs = browser.evaluate("page.theme.epochs.map(fill => [fill, page.theme.inkOn(fill)])")
    pairs += [(theme[a], theme[b]) for a in ("ink", "soft", "bad") for b in ("panel", "stripe")]
    for pair in pairs:
        low, high = sorted(map(luminance, pair))
        assert (high + 0.05) / (low + 0.05) >= 4.5, pair
    assert browser.evaluate("document.documentElement.scrollWidth") <= 900
    browser.press("d")
    browser.press("d")
    assert browser.evaluate("page.theme") == theme


def test_a_long_run_opens_and_plays(browser, show):
    """A page of 100,000 events blames no step and plays; the times for the manual are printed."""

    def thread_seconds():
        metrics = browser.call("Performance.getMetrics")["metrics"]
        return next(each["value"] for each in metrics if each["name"] == "ThreadTime")

    _, run = record(seeded(7, seconds=200, workload="cells", nodes=5))
    assert len(run.events) >= 100_000
    del run.events[100_000:]
    browser.call("Performance.enable", timeDomain="threadTicks")
    show(run)
    opened, elapsed_ms = thread_seconds(), browser.evaluate("performance.now()")
    print(f"\n{len(run.events):,} events open in {elapsed_ms:.0f} ms, {opened:.2f} s of CPU")
    assert browser.evaluate(BAD_STEPS) == []
    for name, keys in (("4×", "]] "), ("4×, whole run", "0")):
        for key in keys:
            browser.press(key)
        before, clock = thread_seconds(), browser.text("#clock")
        rate = browser.evaluate("""(async () => {
          const start = performance.now();
          for (let i = 0; i < 60; i++) await new Promise(requestAnimationFrame);
          return 60000 / (performance.now() - start);
        })()""")
        frame = (thread_seconds() - before) / 60
        print(f"{name}: {rate:.0f} frames/s, {frame * 1000:.1f} ms of CPU each")
        assert browser.text("#clock") != clock
    browser.call("Performance.disable")
