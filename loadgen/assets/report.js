"use strict";
// Draws what the JSON in the page holds. Every chart is kept in `charts`, by the id of its element.
document.addEventListener("DOMContentLoaded", () => {
  const data = JSON.parse(document.getElementById("data").textContent);
  const charts = {}, hidden = new Set();
  window.thalweg = { data, charts };
  const $ = (id) => document.getElementById(id);
  const make = (parent, tag, text, className) => {
    const e = document.createElement(tag);
    if (text !== undefined) e.textContent = text;
    if (className) e.className = className;
    parent.appendChild(e);
    return e;
  };
  const several = data.brokers.length > 1;
  // More points of one broker than there are colors go from blue to red in their order.
  const color = (p) => {
    const n = data.points.length, i = data.points.indexOf(p);
    if (several) return colors[data.brokers.indexOf(p.broker) % colors.length];
    return n <= colors.length ? colors[i] : `hsl(${Math.round(230 - (230 * i) / (n - 1))}, 75%, ${isDark() ? 60 : 42}%)`;
  };
  const legendName = (p) => (several ? (p.name === "run" ? p.broker : `${p.broker} · ${p.name}`) : p.name === "run" ? p.broker : p.name);
  const median = (v) => {
    const s = [...v].sort((a, b) => a - b), n = s.length;
    return n === 0 ? null : n % 2 ? s[(n - 1) / 2] : (s[n / 2 - 1] + s[n / 2]) / 2;
  };
  const time = (us) => us == null ? "-" : us < 1000 ? `${+us.toPrecision(3)} µs` : us < 1e6 ? `${+(us / 1e3).toPrecision(3)} ms` : `${+(us / 1e6).toPrecision(3)} s`;
  const count = (n) => n == null ? "-" : n >= 1e9 ? `${+(n / 1e9).toPrecision(3)}G` : n >= 1e6 ? `${+(n / 1e6).toPrecision(3)}M` : n >= 1e4 ? `${+(n / 1e3).toPrecision(3)}k` : `${+n.toPrecision(4)}`;

  // ---- look ----
  const isDark = () => document.documentElement.classList.contains("dark");
  const ink = () => getComputedStyle(document.documentElement).getPropertyValue("--text").trim();
  const dim = () => getComputedStyle(document.documentElement).getPropertyValue("--dim").trim();
  const line = () => getComputedStyle(document.documentElement).getPropertyValue("--line").trim();
  const axis = (extra) => ({
    nameLocation: "middle", nameGap: 30, nameTextStyle: { color: dim() }, axisLabel: { color: dim(), hideOverlap: true },
    axisLine: { lineStyle: { color: line() } }, splitLine: { lineStyle: { color: line(), opacity: 0.5 } }, ...extra,
  });
  // A legend takes the rows that it needs, and the chart grows by them; only beyond many it scrolls. `room` is the width of the
  // chart being drawn, `own` its height without a legend that is long, `grown` what it needs above that.
  const pen = document.createElement("canvas").getContext("2d"), rows_max = 16;
  let room = 0, own = 0, grown = 0;
  const rowsOf = (names) => {
    pen.font = "12px system-ui, sans-serif";
    let rows = names.length ? 1 : 0, x = 0;
    for (const name of names) {
      const width = pen.measureText(name).width + 45;
      if (x > 0 && x + width > room - 16) { rows += 1; x = 0; }
      x += width;
    }
    return rows;
  };
  const legendRows = (names) => (rowsOf(names) > rows_max ? 1 : rowsOf(names));
  const topOf = (names) => (names.length ? 42 + 20 * legendRows(names) : 40);
  const base = (title, names) => (grown = 20 * Math.max(0, legendRows(names) - 2), {
    animation: false, backgroundColor: "transparent", textStyle: { color: ink(), fontFamily: "system-ui, sans-serif" }, aria: { enabled: true },
    title: { text: title, left: 8, top: 4, textStyle: { fontSize: 13, color: ink() } },
    legend: { type: rowsOf(names) > rows_max ? "scroll" : "plain", itemHeight: 8, itemWidth: 26, itemGap: 9, top: 26, left: 8, right: 8, data: names, textStyle: { color: ink() }, pageTextStyle: { color: dim() }, pageIconColor: dim() },
    grid: { left: 62, right: 22, top: topOf(names), bottom: 48 },
    tooltip: { trigger: "item", confine: true, backgroundColor: isDark() ? "#2a2f36" : "#ffffff", textStyle: { color: ink() } },
  });
  // Options are functions, so that another theme or another choice of brokers draws anew.
  const builders = [];
  const add = (parent, id, className, build) => {
    const element = make(parent, "div", undefined, className);
    element.id = id;
    builders.push({ id, element, build });
  };
  const shown = (p) => !hidden.has(p.broker);
  const draw = (b) => {
    // A folded chart has no size yet. It is drawn when its fold opens.
    if (b.element.closest("details:not([open])")) return;
    const chart = charts[b.id] || (charts[b.id] = echarts.init(b.element, null, { renderer: "svg" }));
    b.element.style.setProperty("--grown", "0px");
    [room, own, grown] = [b.element.clientWidth, chart.getDom().clientHeight - 8, 0];
    const option = b.build();
    b.element.style.setProperty("--grown", `${grown}px`);
    chart.resize();
    chart.setOption(option, { notMerge: true });
  };
  const drawAll = () => { window.thalwegAnswer.fitFirstScreen($("answers")); builders.forEach(draw); };
  for (const fold of document.querySelectorAll("details")) fold.addEventListener("toggle", () => builders.filter((b) => fold.contains(b.element)).forEach(draw));

  // ---- throughput and CPU against each parameter ----
  const parameters = [...new Set(data.points.flatMap((p) => Object.keys(p.varied)))]
    .filter((k) => new Set(data.points.map((p) => p.varied[k])).size > 1);
  const size = (v) => {
    const m = /^([\d.]+)\s*([a-zA-Z]*)(\/s)?$/.exec(v);
    if (!m) return NaN;
    const unit = { "": 1, b: 1, k: 1e3, kb: 1e3, m: 1e6, mb: 1e6, g: 1e9, gb: 1e9, kib: 1024, mib: 1048576, gib: 1073741824, t: 1e12, tb: 1e12, tib: 2 ** 40, ms: 1e-3, s: 1, us: 1e-6, min: 60, h: 3600, d: 86400 };
    return m[1] * (unit[m[2] === "m" ? "min" : m[2].toLowerCase()] ?? NaN);
  };
  // What has no size stays in the scenario's order.
  const ordered = (values) => [...new Set(values)].sort((a, b) => size(a) - size(b) || 0);
  // A metric is drawn against a parameter in one series for each combination of everything else. What advances together
  // with the parameter is shown beside its value instead of splitting the series.
  const byParameter = (parameter, metric) => {
    const groups = new Map(), drawn = data.points.filter((p) => parameter in p.varied && p.metrics[metric]);
    const tables = new Set(drawn.map((p) => p.table)).size;
    for (const p of drawn) {
      const peers = data.points.filter((q) => q.table === p.table && q.broker === p.broker && parameter in q.varied);
      const tied = (k) => peers.filter((q) => q.varied[parameter] === p.varied[parameter]).every((q) => q.varied[k] === p.varied[k]);
      const rest = Object.entries(p.varied).filter(([k]) => k !== parameter && !tied(k)).map(([k, v]) => `${k}=${v}`);
      const key = [several ? p.broker : "", tables > 1 ? p.table : "", ...rest].filter(Boolean).join(" · ") || p.broker;
      if (!groups.has(key)) groups.set(key, []);
      groups.get(key).push(p);
    }
    return groups;
  };
  const metrics = [
    ["bytes_per_second", "Throughput, MB/s", 1e-6], ["records_per_second", "Throughput, records/s", 1],
    ["consumed_bytes_per_second", "Consumed, MB/s", 1e-6], ["catch_up_seconds", "Seconds to catch up", 1], ["p99_us", "p99", 1], ["server_cpu_seconds_per_gb", "Server CPU, s/GB", 1],
    ["server_resident_bytes_peak", "Server memory, peak MiB", 1 / 1048576],
    ["bytes_per_batch", "Batch size, bytes", 1], ["batches_per_request", "Batches per request", 1],
  ];
  const lines = ["solid", "dashed", "dotted", [12, 3, 2, 3]];
  const parameterChart = (parameter, [metric, title, factor]) => () => {
    const all = byParameter(parameter, metric), groups = new Map([...all].filter(([, [p]]) => shown(p)));
    const x = ordered([...groups.values()].flat().map((p) => p.varied[parameter]));
    // Brokers differ by color, and what else varies by the kind of line, as long as there are kinds enough.
    const of = (broker) => [...all].filter(([, points]) => points[0].broker === broker).map(([name]) => name);
    const plain = new Set([...all.values()].map(([p]) => p.broker)).size > 1 && data.brokers.every((broker) => of(broker).length <= lines.length);
    const series = [...groups].flatMap(([name, points]) => {
      const broker = points[0].broker, c = colors[(plain ? data.brokers.indexOf(broker) : [...all.keys()].indexOf(name)) % colors.length];
      const type = plain ? lines[of(broker).indexOf(name)] : "solid", at = (v) => points.filter((p) => p.varied[parameter] === v);
      const scaled = (n) => (metric === "p99_us" ? Math.max(n, 1) : n * factor);
      const values = (v) => at(v).flatMap((p) => p.metrics[metric]).map(scaled);
      return [
        { name, type: "line", color: c, lineStyle: { type, width: 2 }, symbolSize: 7, data: x.map((v) => median(at(v).map((p) => scaled(p.figures[metric])))), connectNulls: true },
        { name, type: "scatter", color: c, symbolSize: 4, itemStyle: { opacity: 0.55 }, data: x.flatMap((v, xi) => values(v).map((n) => [xi, n])) },
      ];
    });
    const option = base(title, [...groups.keys()]);
    return { ...option, legend: { ...option.legend, show: groups.size > 1 || several },
      xAxis: axis({ type: "category", name: parameter, data: x }),
      // On a linear axis, one slow point would flatten all other latencies.
      yAxis: axis(metric === "p99_us" ? { type: "log", minorTick: { splitNumber: 9 },
        minorSplitLine: { show: true, lineStyle: { color: line(), opacity: 0.3 } }, axisLabel: { color: dim(), formatter: time } }
        : { type: "value", min: 0, axisLabel: { color: dim(), formatter: count } }),
      tooltip: { ...option.tooltip, valueFormatter: (v) => (metric === "p99_us" ? time : count)(Array.isArray(v) ? v[1] : v) }, series };
  };
  // With records of one size, records/s is MB/s with other numbers.
  const sizes = data.points.filter((p) => p.metrics.records_per_second).map((p) => p.figures.bytes_per_second / p.figures.records_per_second);
  const oneSize = Math.max(...sizes) < 1.01 * Math.min(...sizes);
  for (const parameter of parameters) {
    for (const metric of metrics.filter(([name]) => !(oneSize && name === "records_per_second"))) {
      const [name, title] = metric;
      if (data.points.some((p) => parameter in p.varied && p.metrics[name])) {
        add($("parameters"), `by-${parameter}-${name}`, "chart", parameterChart(parameter, [name, `${title}${name === "p99_us" && data.points.every((p) => !p.is_open_loop) ? " (closed loop)" : ""} by ${parameter}`, metric[2]]));
      }
    }
  }
  if (!parameters.length) $("parameters").parentElement.hidden = true;

  // ---- latency by percentile ----
  const nines = (x) => { const p = 100 * (1 - 1 / x); return x <= 1 ? "0 %" : `${+p.toFixed(Math.max(0, Math.ceil(Math.log10(x)) - 2))} %`; };
  const kinds = [["latency", "solid"], ["service", "dashed"], ["end_to_end", "dotted"]];
  // In the chart of one point a curve is named by its broker; where all points are, too, if there are several.
  const curveName = (p) => (several ? p.broker : legendName(p));
  const percentileSeries = (points, look) => points.filter(shown).flatMap((p) =>
    look.kinds(p).filter(([kind]) => p.latencies[kind]).map(([kind, style]) => ({
      id: `${p.broker}/${p.name}/${kind}`, name: look.name(p), type: "line", showSymbol: false, step: false, color: color(p),
      lineStyle: { type: style, width: kind === "service" ? 1.5 : 2 }, data: p.latencies[kind].points.map(([x, us]) => [x, Math.max(us, 1)]),
    })));
  const curveTitles = new Map(data.points.flatMap((p) => kinds.map(([kind]) => [`${p.broker}/${p.name}/${kind}`, `${kind.replaceAll("_", " ")} ${p.broker} · ${p.name}`])));
  const percentileChart = (title, points, look) => () => {
    const option = base(title, points.length > 1 ? [...new Set(points.filter(shown).map(look.name))] : []);
    return { ...option, legend: { ...option.legend, show: points.length > 1 },
      xAxis: axis({ type: "log", name: "percentile", min: 1, axisLabel: { color: dim(), fontSize: 10, hideOverlap: true, formatter: nines } }),
      yAxis: axis({ type: "log", name: "latency", nameGap: 48, axisLabel: { color: dim(), formatter: time } }),
      tooltip: { ...option.tooltip, trigger: "axis", formatter: (s) => [nines(s[0].axisValue), ...s.map((i) => `${i.marker}${echarts.format.encodeHTML(curveTitles.get(i.seriesId))}: ${time(i.value[1])}`)].slice(0, 16).join("<br>") },
      series: percentileSeries(points, look) };
  };
  // ---- each point: percentiles, course over time, heat map ----
  const cards = data.cards.map((card) => card.points.map((at) => data.points[at]));
  const ofCard = { name: curveName, kinds: () => kinds };
  // All points in one chart. Of several brokers each has a color, so that the kind of line must tell the points, as far as there are kinds.
  const cardOf = (p) => cards.findIndex((points) => points.includes(p));
  const ofAll = { name: legendName, kinds: (p) => [[p.latencies.latency ? "latency" : "end_to_end", lines[cardOf(p)]]] };
  const wholeElement = $("percentiles");
  if (data.points.every((p) => !Object.keys(p.latencies).length)) wholeElement.parentElement.hidden = true;
  else if (!several) builders.push({ id: "percentiles", element: wholeElement, build: percentileChart("", data.points, ofCard) });
  else if (cards.length > 1 && cards.length <= lines.length && data.points.length <= 12) {
    builders.push({ id: "percentiles", element: wholeElement, build: percentileChart("", data.points, ofAll) });
  } else wholeElement.parentElement.hidden = true;
  // There the curves are told by their kind.
  if (several) { $("kinds").className = "hint"; $("points").before($("kinds")); }

  const overTime = (points) => () => {
    const ours = points.filter(shown), option = base("Over time (p50 dotted, p99, max dashed)", points.length > 1 ? [...new Set(ours.map(curveName))] : []);
    // An interval without acknowledgements has no latency. A value between two such gaps has no line, so it gets a dot.
    const isAlone = (values) => (_, i) => values[i] > 0 && !(values[i - 1] > 0) && !(values[i + 1] > 0);
    const dots = (values) => ({ showSymbol: values.some(isAlone(values)), symbol: "circle", symbolSize: (_, { dataIndex }) => (isAlone(values)(_, dataIndex) ? 5 : 0) });
    const curve = (p, field, axisIndex, style, title) => ({ id: `${p.broker}/${p.name}/${field}`, name: curveName(p), type: "line", ...(axisIndex ? dots(p.over_time[field]) : { showSymbol: false }), color: color(p), yAxisIndex: axisIndex, xAxisIndex: axisIndex,
      lineStyle: { width: 1.5, type: style }, tooltip: { valueFormatter: (v) => `${axisIndex ? time(v) : count(v)} (${title})` },
      data: p.over_time.at.map((t, i) => [+t.toFixed(3), axisIndex && p.over_time[field][i] <= 0 ? null : p.over_time[field][i]]),
      markArea: field === "p99_us" || !axisIndex ? { silent: true, itemStyle: { color: color(p), opacity: 0.15 }, label: { show: !axisIndex, position: "insideTop", color: ink(), opacity: 1, fontSize: 10 }, data: p.over_time.pauses.map(([from, to]) => [{ name: "paused", xAxis: from }, { xAxis: to }]) } : undefined,
      markLine: field === "p99_us" || field === "records_per_second" ? { silent: true, symbol: "none", label: { show: false }, lineStyle: { color: dim(), type: "dotted" }, data: p.over_time.repeats_at.map((t) => ({ xAxis: t })) } : undefined });
    const rate = (p) => (p.is_read_only ? "consumed_per_second" : "records_per_second");
    // Both one below the other, whatever their labels and the legend take.
    const top = points.length > 1 ? option.grid.top : 36, upper = Math.round((own + grown - top - 44 - 26) * 0.46);
    const grid = (place) => ({ left: 76, right: 22, outerBoundsMode: "none", ...place });
    const end = Math.max(...ours.map((p) => Math.ceil(p.over_time.at.at(-1) ?? 0)), 1);
    return { ...option, legend: { ...option.legend, show: points.length > 1 }, grid: [grid({ top, height: upper }), grid({ top: top + upper + 26, bottom: 44 })],
      xAxis: [axis({ type: "value", gridIndex: 0, min: 0, max: end, axisLabel: { show: false } }), axis({ type: "value", gridIndex: 1, min: 0, max: end, name: "seconds", nameGap: 24, axisLabel: { color: dim(), hideOverlap: true } })],
      yAxis: [axis({ type: "value", gridIndex: 0, min: 0, name: "records/s", nameGap: 56, splitNumber: 3, axisLabel: { color: dim(), formatter: count } }), axis({ type: "log", gridIndex: 1, name: "latency", nameGap: 56, axisLabel: { color: dim(), formatter: time, hideOverlap: true } })],
      tooltip: { ...option.tooltip, trigger: "axis" }, axisPointer: { link: [{ xAxisIndex: "all" }] },
      series: ours.flatMap((p) => [curve(p, rate(p), 0, "solid", "records/s"), curve(p, "p50_us", 1, "dotted", "p50"), curve(p, "p99_us", 1, "solid", "p99"), curve(p, "max_us", 1, "dashed", "max")]) };
  };
  // Those of one point have the same rows and colors, so that brokers can be compared by eye.
  const heat = (p, points) => () => {
    const option = base(several ? `Latency over time, ${p.broker}` : "Latency over time", []);
    const cells = points.flatMap((q) => q.heat.cells), first = Math.min(...cells.map((c) => c[1])), last = Math.max(...cells.map((c) => c[1]));
    const rows = data.heat_rows_us.slice(first, last + 1);
    const most = Math.max(1, ...cells.map((c) => c[2])), top = Math.log10(most + 1);
    return { ...option, grid: { left: 62, right: 74, top: 40, bottom: 42 }, legend: { show: false },
      xAxis: axis({ type: "category", name: "seconds", nameGap: 24, data: p.heat.columns.map((t) => t.toFixed(1)), splitLine: { show: false } }),
      yAxis: axis({ type: "category", data: rows.map((us) => time(us)), splitLine: { show: false }, axisLabel: { color: dim(), interval: (i) => i % Math.ceil(rows.length / 8) === 0 } }),
      visualMap: { min: 0, max: top, dimension: 2, calculable: false, right: 4, top: 40, itemHeight: 120, text: [count(most), "1"], textStyle: { color: dim() }, inRange: { color: isDark() ? ["#1f2a44", "#2563eb", "#22d3ee", "#fde047"] : ["#dbeafe", "#60a5fa", "#1d4ed8", "#111827"] } },
      tooltip: { ...option.tooltip, formatter: (i) => `${p.heat.columns[i.value[0]].toFixed(1)} s, from ${time(rows[i.value[1]])}: ${count(p.heat.cells[i.dataIndex][2])} records` },
      series: [{ name: "records", type: "heatmap", data: p.heat.cells.map(([x, y, n]) => [x, y - first, Math.log10(n + 1)]), progressive: 0 }] };
  };
  const kit = { data, make, add, base, axis, ink, dim, time, count, overTime, percentiles: (p) => percentileChart("", [p], ofCard) };
  window.thalwegAnswer.addFirstScreen(kit, $("answers"));
  data.cards.forEach(({ name }, i) => {
    const points = cards[i];
    const card = make($("points"), "div", undefined, "point");
    if (cards.length > 1 || name !== "run") make(card, "h3", name);
    for (const p of points.filter((q) => q.search)) make(card, "p", several ? `${p.broker} ${p.search.text}` : p.search.text, "found");
    const row = make(card, "div", undefined, "grid"), below = several ? make(card, "div", undefined, "grid") : row;
    if (points.some((p) => Object.keys(p.latencies).length)) add(row, `percentiles-${i}`, "chart", percentileChart("By percentile", points, ofCard));
    for (const p of points.filter((q) => q.search)) add(row, `search-${i}-${data.points.indexOf(p)}`, "chart", () => window.thalwegAnswer.searchChart(kit, p.search));
    if (points.some((p) => p.over_time.at.length)) add(row, `time-${i}`, "chart", overTime(points));
    for (const p of points.filter((p) => p.heat.cells.length)) add(below, `heat-${i}-${data.points.indexOf(p)}`, "chart", heat(p, points));
  });

  // ---- words and tables ----
  document.title = data.title || document.title;
  $("title").textContent = document.title;
  $("subtitle").textContent = `${data.points.length} point${data.points.length === 1 ? "" : "s"}, ${data.brokers.join(", ")}`;
  if (several) for (const broker of data.brokers) {
    const label = make($("brokers"), "label"), box = make(label, "input");
    box.type = "checkbox"; box.checked = true; box.value = broker;
    label.append(` ${broker}`);
    box.addEventListener("change", () => { box.checked ? hidden.delete(broker) : hidden.add(broker); drawAll(); });
  }
  if (data.warnings.length) {
    $("warnings").hidden = false;
    make($("warnings"), "strong", "Warnings about these results:");
    const list = make($("warnings"), "ul");
    for (const text of data.warnings) make(list, "li", text);
  }
  const row = (table, cells, tag = "td") => { const r = make(table, "tr"); cells.forEach((c) => make(r, tag, c)); return r; };
  const cells = [["point", "repeats", "records/s", "spread", "MB/s", "requests/s", "load", "p50", "p99", "p99.9", "p99.99", "max", "service p99", "end to end p99", "CPU s/GB", "peak MiB", "bytes/batch", "batches/request", "consumed/s"]];
  for (const p of data.points) {
    const m = (k) => p.figures[k], l = (kind, k) => time(p.latencies[kind]?.percentiles[k]);
    const rates = p.metrics[p.is_read_only ? "consumed_records_per_second" : "records_per_second"] ?? [];
    const spread = rates.length > 1 ? `${count(Math.min(...rates))}..${count(Math.max(...rates))}` : "-";
    cells.push([legendName(p), p.repeats, count(p.records_per_second), spread, count(p.bytes_per_second / 1e6), count(m("requests_per_second")),
      !p.latencies.latency ? "-" : p.is_open_loop ? "fixed rate" : "closed loop",
      l("latency", "p50"), l("latency", "p99"), l("latency", "p99_9"), l("latency", "p99_99"), l("latency", "max"), l("service", "p99"), l("end_to_end", "p99"),
      count(m("server_cpu_seconds_per_gb")), m("server_resident_bytes_peak") == null ? "-" : count(m("server_resident_bytes_peak") / 1048576),
      count(m("bytes_per_batch")), count(m("batches_per_request")), p.is_read_only ? "-" : count(m("consumed_records_per_second"))]);
  }
  // Columns in which nothing stands are left out, and service time where it is the latency: in closed loops.
  const has = (column) => cells.slice(1).some((c) => c[column] !== "-" && !(cells[0][column] === "service p99" && c[column] === c[8]));
  cells.forEach((line, i) => row($("table"), line.filter((_, column) => has(column)), i ? "td" : "th"));
  for (const p of data.points) {
    const details = make($("commands"), "details");
    make(details, "summary", legendName(p));
    make(details, "pre", p.script);
  }
  const gib = (b) => `${(b / 1073741824).toFixed(1)} GiB`, disk = (d) => (d && d.filesystem ? `${d.filesystem} on ${d.device} ${d.model} ${gib(d.size_bytes)}` : "-");
  row($("hosts"), ["broker", "broker version", "broker CPUs", "host", "kernel", "CPU", "cores", "memory", "disk", "load generator", "its I/O driver"], "th").querySelectorAll("th").forEach((t) => t.classList.add("text"));
  for (const h of data.hosts) row($("hosts"), [h.broker, h.server_version || "-", h.server_cpus || "-", h.name, h.kernel, h.cpu, h.cores, gib(h.memory_bytes), disk(h.disk) + (!h.disk?.filesystem ? "" : h.is_disk_of_data ? " (data directory)" : " (load generator's directory)"), h.load_generator, h.load_io_driver]).querySelectorAll("td").forEach((t) => t.classList.add("text"));

  // ---- theme, size, print ----
  const setTheme = (dark) => { document.documentElement.classList.toggle("dark", dark); drawAll(); };
  const system = matchMedia("(prefers-color-scheme: dark)");
  $("theme").addEventListener("click", () => setTheme(!isDark()));
  system.addEventListener("change", (e) => setTheme(e.matches));
  addEventListener("resize", () => { Object.values(charts).forEach((c) => c.resize()); drawAll(); });
  // Paper is white, as wide as it is, and nothing on it unfolds.
  let before = false;
  const unfolded = new Set();
  const onPaper = (is, dark) => {
    document.documentElement.classList.toggle("printing", is);
    document.querySelectorAll("details").forEach((d) => { if (is && d.open) unfolded.add(d); d.open = is || unfolded.delete(d); });
    Object.values(charts).forEach((c) => c.resize());
    setTheme(dark);
    Object.values(charts).forEach((c) => c.getZr().flush());
  };
  addEventListener("beforeprint", () => { before = isDark(); onPaper(true, false); });
  addEventListener("afterprint", () => onPaper(false, before));
  setTheme(system.matches);
  window.thalweg.ready = true;
});
