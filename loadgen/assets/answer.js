"use strict";
// The report's first screen: each answer's sentences, charts, lines to paste and workload, and the figures of single runs.
// All text and all figures come from the page's data. `kit` has the drawing functions of report.js.

const ACCENT = "#2563eb", NEUTRAL = "#8b95a1", LATENCY = "#d97706", END_TO_END = "#7c3aed", LIMIT = "#dc2626";

function heading(kit, text, top) {
  return { text, left: 6, top, textStyle: { fontSize: 12, fontWeight: 600, color: kit.dim() } };
}

/** Draws a confidence interval, given as [category, low, high, value], with the value's label above it. */
function intervalSeries(kit, { id, axisIndex, figures, format }) {
  const renderItem = ({ coordSys }, api) => {
    const [[x, low], [, end]] = [1, 2].map((column) => api.coord([api.value(0), api.value(column)]));
    const high = Math.max(end, coordSys.y);
    const top = api.coord([api.value(0), api.value(3)])[1] - 5;
    const stroke = (x1, y1, x2, y2) => ({ type: "line", shape: { x1, y1, x2, y2 }, style: { stroke: kit.ink(), lineWidth: 1.2 } });
    const cap = (y) => stroke(x - 4, y, x + 4, y);
    const whiskers = low === high ? [] : [stroke(x, low, x, high), cap(low), ...(high - end > 1 ? [] : [cap(high)])];
    const font = `${api.size([1, 0])[0] < 52 ? 10 : 12}px system-ui, sans-serif`;
    const label = { text: format(api.value(3)), x, y: Math.min(high, top) - 2, align: "center", verticalAlign: "bottom", fill: kit.ink(), font };
    return { type: "group", children: [...whiskers, { type: "text", style: label }] };
  };
  const data = figures.flatMap((figure, x) => (figure ? [[x, ...drawnInterval(figure), figure.value]] : []));
  return { id, type: "custom", renderItem, data, xAxisIndex: axisIndex, yAxisIndex: axisIndex, encode: { x: 0, y: [1, 2] }, silent: true, z: 5 };
}

function drawnInterval(figure) {
  return figure.interval ?? [figure.value, figure.value];
}

/** The range of a metric in all charts of the same table. With one scale, the effects can be compared by eye. */
function sharedRange(data, answer, metric) {
  const peers = data.answers.filter((other) => other.table === answer.table && other.objective === answer.objective);
  const figures = peers.flatMap((other) => other.effects).flatMap((effect) => effect.levels).flatMap((level) => level[metric] ?? []);
  const ends = figures.flatMap(drawnInterval), largest = Math.max(...figures.map((figure) => figure.value));
  // On the linear scale of throughput, a very wide interval would flatten all bars, so it is cut off.
  return ends.length ? { low: Math.min(...ends), high: Math.min(Math.max(...ends), metric === "throughput" ? 3 * largest : Infinity) } : null;
}

/** One parameter's effect: throughput as bars from zero, and below it p99 on a logarithmic scale. */
function effectChart(kit, answer, effect) {
  const { levels } = effect, [rates, latencies] = ["throughput", "p99_us"].map((metric) => sharedRange(kit.data, answer, metric));
  const isAnyRecommended = levels.some((level) => level.is_recommended);
  const look = (level, color) => (level.flaw ? { color: "transparent", borderColor: NEUTRAL, borderType: "dashed", borderWidth: 1.5 }
    : { color: level.is_recommended ? color : NEUTRAL, opacity: isAnyRecommended && !level.is_recommended ? 0.6 : 0.85 });
  const names = levels.map((level) => (level.flaw ? `${level.label}\n${level.flaw}` : level.label));
  const category = (gridIndex, isLabelled) => kit.axis({ type: "category", gridIndex, data: names, axisTick: { show: false }, splitLine: { show: false },
    name: isLabelled ? effect.title : "", nameGap: 34, nameTextStyle: { color: kit.ink(), fontSize: 13, fontWeight: 600 },
    axisLabel: { show: isLabelled, color: kit.ink(), fontSize: levels.length > 5 ? 10 : 12, lineHeight: 14, margin: 3, interval: 0, hideOverlap: true } });
  const grid = (place) => ({ left: 10, right: 10, outerBoundsMode: "none", ...place });
  const describe = (figure, format) => (figure ? format(figure.value) + (figure.interval ? ` (${figure.interval.map(format).join(" to ")})` : "") : "-");
  const tooltip = ({ dataIndex }) => [`${effect.title}: ${levels[dataIndex].label}`, `${answer.throughput_heading}: ${describe(levels[dataIndex].throughput, kit.count)}`,
    `${answer.p99_heading}: ${describe(levels[dataIndex].p99_us, kit.time)}`].map(echarts.format.encodeHTML).join("<br>");
  const option = kit.base("", []);
  return { ...option, legend: { show: false }, tooltip: { ...option.tooltip, formatter: tooltip },
    title: [heading(kit, answer.throughput_heading, 2), heading(kit, latencies ? answer.p99_heading : "", "45%")],
    grid: [grid({ top: 36, bottom: latencies ? "57%" : 52 }), grid({ top: "59%", bottom: 52 })],
    xAxis: [category(0, false), category(1, true)],
    yAxis: [{ type: "value", gridIndex: 0, show: false, min: 0, max: rates?.high },
      // The range is at least a factor of two, so that noise does not look like an effect.
      { type: "log", gridIndex: 1, show: false, min: latencies ? Math.min(latencies.low, latencies.high / 2) / 1.2 : 1, max: latencies?.high }],
    series: [
      { id: "throughput", type: "bar", barMaxWidth: 46, data: levels.map((level) => ({ value: level.throughput?.value, itemStyle: look(level, ACCENT) })) },
      { id: "p99_us", type: "line", xAxisIndex: 1, yAxisIndex: 1, symbol: "circle", symbolSize: 8, showAllSymbol: true, lineStyle: { color: NEUTRAL, width: 1 },
        data: levels.map((level) => ({ value: level.p99_us?.value, itemStyle: look(level, ACCENT) })) },
      intervalSeries(kit, { id: "throughput-interval", axisIndex: 0, figures: levels.map((level) => level.throughput), format: (rate) => kit.count(Number(rate.toPrecision(3))) }),
      intervalSeries(kit, { id: "p99_us-interval", axisIndex: 1, figures: levels.map((level) => level.p99_us), format: kit.time }),
    ] };
}

/** Latency against rate, from the probes of a search. A probe whose rate was not sustained is hollow. */
function searchChart(kit, search) {
  const kinds = [["p99_us", "p99", LATENCY, "circle"], ["end_to_end_p99_us", "end-to-end p99", END_TO_END, "diamond"]]
    .filter(([field]) => search.probes.some((probe) => probe[field]));
  const series = kinds.map(([field, name, color, symbol]) => {
    const limit = search[`${field}_max`], dot = (probe) => ({ value: [probe.rate, probe[field]], probe,
      itemStyle: probe.is_sustained ? { color } : { color: "transparent", borderColor: color, borderWidth: 1.5 } });
    const label = { formatter: `${name} limit ${kit.time(limit)}`, position: field === "p99_us" ? "insideStartBottom" : "insideStartTop", color: kit.ink(), fontSize: 11 };
    return { id: field, name, type: "scatter", color, symbol, symbolSize: symbol === "circle" ? 13 : 8, data: search.probes.filter((probe) => probe[field]).map(dot),
      markLine: { silent: true, symbol: "none", lineStyle: { color: LIMIT, type: "dashed" }, label, data: limit ? [{ yAxis: limit }] : [] } };
  });
  const latencies = kinds.flatMap(([field]) => [search[`${field}_max`], ...search.probes.map((probe) => probe[field])]).filter(Boolean);
  const decade = (round, us) => 10 ** round(Math.log10(us));
  const tooltip = ({ seriesName, data: { probe, value } }) => echarts.format.encodeHTML(
    `${kit.count(probe.rate)} records/s: ${seriesName} ${kit.time(value[1])}, ${probe.is_sustained ? "sustained" : probe.limit ?? "not sustained"}`);
  const option = kit.base("", []);
  return { ...option, series, tooltip: { ...option.tooltip, formatter: tooltip },
    title: heading(kit, "Latency (hollow: rate not sustained)", 2),
    legend: { ...option.legend, top: 22, itemWidth: 9, itemHeight: 9, data: kinds.map(([, name]) => name) },
    grid: { left: 56, right: 18, top: 50, bottom: 44 },
    xAxis: kit.axis({ type: "value", name: "records/s", nameGap: 25, scale: true, splitNumber: 3, axisLabel: { color: kit.dim(), formatter: kit.count, hideOverlap: true } }),
    yAxis: kit.axis({ type: "log", min: decade(Math.floor, Math.min(...latencies, 1e9)), max: decade(Math.ceil, Math.max(...latencies, 1) * 1.1),
      axisLabel: { color: kit.dim(), formatter: kit.time } }) };
}

/** A column with a sentence, a chart and remarks. The three are aligned with those of the columns beside it. */
function addFinding(kit, parent, { kind, headline, reason, remarks, id, build }) {
  const column = kit.make(parent, "div", undefined, `finding ${kind}`), sentence = kit.make(column, "p", undefined, "sentence");
  kit.make(sentence, "strong", `${headline}: `);
  // A line must not break within an option, or before a percent sign.
  reason.split(/(--[a-z-]+|\d+ %)/).forEach((part, index) => kit.make(sentence, "span", part, index % 2 ? "unbroken" : ""));
  if (build) kit.add(column, id, "chart", build);
  else kit.make(column, "div");
  kit.make(column, "p", remarks.join(" "), "remarks");
}

function addAnswer(kit, parent, answer, index) {
  const { data, make } = kit, box = make(parent, "div", undefined, "answer"), suffix = index ? `-${index + 1}` : "";
  const place = [data.brokers.length > 1 ? answer.broker : "", answer.table].filter(Boolean).join(": ");
  if (place) make(box, "h2", place);
  const findings = make(box, "div", undefined, "findings");
  for (const effect of answer.effects) {
    const build = effect.levels.length ? () => effectChart(kit, answer, effect) : null;
    addFinding(kit, findings, { ...effect.sentence, remarks: effect.remarks, id: `effect-${effect.parameter}${suffix}`, build });
  }
  const chosen = data.points.find((point) => point.broker === answer.broker && point.name === answer.chosen);
  if (chosen?.search) {
    const build = () => searchChart(kit, chosen.search);
    addFinding(kit, findings, { kind: "search", headline: "Latency by rate", reason: `${chosen.name} ${chosen.search.text}.`, remarks: [], id: `latency-by-rate${suffix}`, build });
  }
  box.style.setProperty("--columns", findings.children.length);
  if (answer.doubts.length) make(box, "p", answer.doubts.join(" "), "warn");
  if (answer.baseline) make(box, "p", answer.baseline, "comparison");
  const blocks = make(box, "div", undefined, "blocks");
  for (const { title, lines } of answer.blocks) {
    const block = make(blocks, "div");
    make(block, "h3", title);
    make(block, "pre", lines.join("\n"));
  }
  addWorkload(kit, box, answer.workload);
  make(box, "p", `${answer.legend} The scale of p99 is logarithmic.`, "hint");
}

function addWorkload(kit, parent, workload) {
  const line = kit.make(parent, "p", undefined, "workload");
  kit.make(line, "strong", "Workload: ");
  kit.make(line, "span", workload);
}

function addRun(kit, parent, run) {
  const point = kit.data.points[run.point], box = kit.make(parent, "div", undefined, "answer run");
  const sentence = kit.make(box, "p", undefined, "sentence");
  kit.make(sentence, "strong", `${run.headline}: `);
  kit.make(sentence, "span", run.figures);
  const charts = kit.make(box, "div", undefined, "charts");
  const add = (name, title, build) => kit.add(charts, `run-${run.point}-${name}`, "chart", () => ({ ...build(), title: heading(kit, title, 2) }));
  if (point.search) kit.add(charts, `run-${run.point}-latency-by-rate`, "chart", () => searchChart(kit, point.search));
  else if (Object.keys(point.latencies).length) add("percentiles", "Latency by percentile", kit.percentiles(point));
  if (point.over_time.at.length) add("time", "Over time (p50, p99 and maximum)", kit.overTime([point]));
  addWorkload(kit, box, run.workload);
  const styles = [point.is_open_loop && "service time is dashed", point.latencies.end_to_end && "end-to-end latency is dotted"].filter(Boolean);
  if (styles.length && !point.search) kit.make(box, "p", `By percentile, ${styles.join(", and ")}.`, "hint");
}

/** Makes the charts lower if long sentences would push the first answer's workload out of the window. */
function fitFirstScreen(parent) {
  parent.style.setProperty("--excess", "0px");
  const end = parent.querySelector(".workload")?.getBoundingClientRect().bottom ?? 0;
  parent.style.setProperty("--excess", `${Math.max(0, Math.ceil(end + scrollY - innerHeight))}px`);
}

function addFirstScreen(kit, parent) {
  for (const text of kit.data.comparisons) kit.make(parent, "p", text, "comparison");
  kit.data.answers.forEach((answer, index) => addAnswer(kit, parent, answer, index));
  for (const run of kit.data.runs) addRun(kit, parent, run);
}

window.thalwegAnswer = { addFirstScreen, fitFirstScreen, searchChart };
