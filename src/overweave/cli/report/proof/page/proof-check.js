// The page of a check: its verdict takes the header, and the proof moves below its reasons.

function entry([word, title, lines]) {
  const said = lines.map(([label, line]) => make("p", [...(label ? [make("b", `${label}: `)] : []), ...prose(line)]));
  return make("article", [make("h3", [make("span", word, "word"), " ", ...prose(title)]), ...said], `cause ${word.toLowerCase()}`);
}

function probes([kind, failed, passed, accepted]) {
  const counts = [[failed, "FAILED"], [passed, "passed"], [accepted, "accepted"]].filter(([count]) => count).map((one) => one.join(" "));
  const element = tile([kind, counts[0] ?? "nothing to probe", counts.slice(1).join(", ")]);
  element.classList.toggle("failed", failed > 0);
  return element;
}

function reach({ title, legend, groups, rows, more }) {
  const head = make("tr", [make("th", "from \\ to"), ...groups.map((group) => make("th", group))]);
  const body = rows.map((cells, at) => make("tr", [make("th", groups[at]), ...cells.map(([words, state]) => make("td", words, state))]));
  const notes = [...legend, ...(more ? [`${more} more groups are in --json`] : [])].join(" \u00b7 ");
  const table = make("div", [make("table", [make("thead", [head]), make("tbody", body)])], "map scroll");
  return make("section", [make("h2", title), table, make("p", notes, "quiet")], "entries reach");
}

function checked(check) {
  const ofProof = check.proofRan ? `Proof: ${byId("headline").textContent}` : "Proof: it could not run";
  document.title = `${check.healthy ? "healthy" : "NOT healthy"}: ${proof.network}`;
  headline(check.healthy, check.healthy ? "HEALTHY" : "NOT HEALTHY", check.summary, check.seconds, "");
  const sections = check.sections.map(([title, entries, more]) => make("section", [
    make("h2", title), ...entries.map(entry), ...(more ? [make("p", `\u2026 and ${more} more; all are in --json`, "quiet")] : []),
  ], "entries"));
  const numbers = [tile(["containers", check.containers, `on ${plural(check.hosts, "host")}`]), ...check.probes.map(probes)];
  const whole = make("div", [make("dl", numbers, "numbers"), ...sections, ...(check.reach ? [reach(check.reach)] : []), make("h2", ofProof)]);
  whole.id = "checked";
  byId("numbers").before(whole);
  for (const part of document.querySelectorAll("#numbers, #filters, main, #more")) part.hidden = !check.proofRan;
}

if (proof.check) checked(proof.check);
