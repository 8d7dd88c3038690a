// The page around the grid, its controls, and the start.

function headline(green, verdict, sentence, seconds, between) {
  byId("verdict").textContent = verdict;
  byId("verdict").classList.toggle("green", green);
  byId("headline").textContent = sentence;
  byId("about").textContent = [proof.at, `in ${seconds.toFixed(1)} s`, between && `between ${between}`, `overweave ${proof.version}`].filter(Boolean).join("  \u00b7  ");
}

function tile([term, value, more]) {
  return make("div", [make("dt", term), make("dd", [`${value}`, ...(more ? [make("small", more)] : [])])]);
}

function summary() {
  const { fleet } = proof, all = fleet.hosts * (fleet.hosts - 1), green = (fleet.cells.ok ?? 0) + (fleet.cells.slow ?? 0);
  document.title = `${proof.green ? "proven" : "NOT proven"}: ${proof.network}`;
  headline(proof.green, proof.green ? "PROVEN" : "NOT PROVEN", `${green} of ${plural(all, "directed pair")} green on ${proof.network}`, proof.seconds, proof.between);
  const numbers = [["hosts", fleet.hosts], ["green pairs", `${green} / ${all}`]];
  if (proof.median != null) numbers.push(["median round trip", time(proof.median)]);
  if (fleet.worst) numbers.push(["worst round trip", time(fleet.worst[0]), `${fleet.worst[1]} \u2192 ${fleet.worst[2]}`]);
  if (fleet.lossy != null) numbers.push(["pairs with loss", fleet.lossy]);
  if (proof.evidence.length) {
    const vnis = [...new Set(proof.evidence.map((row) => row[1]))];
    numbers.push(["through VXLAN", proof.evidence.reduce((sum, row) => sum + row[3], 0).toLocaleString("en"), `packets, VNI ${vnis.join(", ")}`]);
  }
  if (proof.isolation.length) {
    const reached = proof.isolation.filter((tried) => tried[2]).length;
    numbers.push(["isolation", reached ? `${reached} BROKEN` : "kept", plural(proof.isolation.length, "attempt")]);
  }
  if (proof.egress.length) {
    const count = (state) => proof.egress.filter((row) => row[2] === state).length;
    const others = ["accepted", "unmeasured"].filter(count).map((state) => `${count(state)} ${state}`);
    numbers.push(["egress", count("failed") ? `${count("failed")} FAILED` : `${count("passed")} passed`, others.join(", ")]);
  }
  if (proof.traffic.length) {
    const sum = (column) => proof.traffic.reduce((total, row) => total + row[column], 0);
    numbers.push(["in clear", plural(sum(1), "packet"), `${sum(2).toLocaleString("en")} encrypted`]);
  }
  byId("numbers").append(...numbers.map(tile));
}

// What the grid of a large fleet has no room for.
function rest() {
  if (!proof.ranking.length) return;
  const kinds = Object.entries(proof.fleet.cells).map(([is, count]) => `${count} ${is}`).join(", ");
  byId("part").hidden = false;
  byId("part").append(make("b", `${hosts.length} of ${proof.fleet.hosts} hosts, the worst first.`), ` Pairs of the whole fleet: ${kinds}. All hosts are listed below, and --json has all pairs.`);
  byId("more").append(folded("All hosts, the worst first", ["host", "pairs that are red or not measured", "slow pairs"], proof.ranking, false));
}

function more() {
  const left = Object.entries(proof.leftOut);
  if (left.length) {
    byId("more").append(make("div", [make("h2", "Left out on purpose"), make("p", `${left.map(([check, count]) => `${check} on ${plural(count, "pair")}`).join(", ")}: in a large fleet each host makes these checks with some neighbours only.`)]));
  }
  if (proof.impossible.length) {
    byId("more").append(make("div", [make("h2", "Not checked"), make("p", `${proof.impossible.join(", ")}, and the underlay of these hosts: there is no Python on ${proof.withoutPerl.join(", ")}.`)]));
  }
  for (const line of proof.unseen) byId("more").append(make("p", line));
  if (proof.isolation.length) byId("more").append(folded("Isolation", ["from", "must not reach", "answered"], proof.isolation.map(([a, b, c]) => [a, b, c || "nothing"]), proof.isolation.some((tried) => tried[2])));
  if (proof.egress.length) byId("more").append(folded("Egress from the anchors", ["from", "to", "result", "why"], proof.egress, proof.egress.some((row) => row[2] === "failed")));
  if (proof.traffic.length) byId("more").append(folded(`Packets between the hosts (${proof.encryption})`, ["from", "in clear", "encrypted", "wrong"], proof.traffic.map(([a, b, c, d]) => [a, b, c, d || "nothing"]), proof.traffic.some((row) => row[3])));
  if (proof.evidence.length) byId("more").append(folded("VXLAN devices while it was checked", ["host", "VNI", "VTEP", "packets out", "packets in"], proof.evidence, false));
}

function folded(title, columns, rows, open) {
  const table = make("table", [make("thead", make("tr", columns.map((name) => make("th", name)))), make("tbody", rows.map((row) => make("tr", row.map((value) => make("td", `${value}`)))))]);
  const element = make("details", [make("summary", title), table]);
  element.open = open;
  return element;
}

function read() {
  view.plane = document.querySelector("input[name=plane]:checked").value;
  view.check = byId("check").value;
  view.host = byId("host").value.trim().toLowerCase();
  view.failing = byId("failing").checked;
  paint();
  if (kept) details(...kept);
}

function choosePlane() {
  if (!hasUnderlay) document.querySelector("input[value=overlay]").checked = true;
}

function theme(name) {
  document.documentElement.dataset.theme = name;
  byId("theme").textContent = { auto: "colours: system", light: "colours: light", dark: "colours: dark" }[name];
}

function listen() {
  const grid = byId("grid");
  const of = (event) => event.target.closest("td.cell");
  const show = (cell) => {
    point(cell);
    if (!kept) details(Number(cell.dataset.from), Number(cell.dataset.to));
  };
  grid.addEventListener("mouseover", (event) => of(event) && show(of(event)));
  grid.addEventListener("focusin", (event) => of(event) && show(of(event)));
  grid.addEventListener("click", (event) => of(event) && keep(Number(of(event).dataset.from), Number(of(event).dataset.to)));
  grid.addEventListener("keydown", (event) => {
    const cell = of(event);
    if (!cell) return;
    if (event.key === "Enter" || event.key === " ") keep(Number(cell.dataset.from), Number(cell.dataset.to));
    else if (/^(Arrow|Home$|End$)/.test(event.key)) move(cell, event.key);
    else return;
    event.preventDefault();
  });
  document.addEventListener("keydown", (event) => event.key === "Escape" && kept && keep(null, null));
  byId("filters").addEventListener("submit", (event) => event.preventDefault());
  for (const event of ["input", "change"]) byId("filters").addEventListener(event, read);
  byId("everything").addEventListener("click", () => {
    byId("filters").reset();
    choosePlane();
    chooseCause(null);
    read();
  });
  byId("theme").addEventListener("click", () => theme({ auto: "light", light: "dark", dark: "auto" }[document.documentElement.dataset.theme]));
  window.addEventListener("resize", paint);
}

theme("auto");
summary();
causes();
rest();
more();
build();
for (const check of new Set([...proof.checks.overlay, ...proof.checks.underlay])) byId("check").append(new Option(check, check));
byId("planes").hidden = !hasUnderlay;
choosePlane();
listen();
read();
details(null, null);
