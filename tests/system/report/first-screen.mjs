// Checks a report's first screen, before any fold is opened: that the answer is in view, and that its charts show the points' figures.
import { join } from "node:path";

const VIEWPORTS = [[1280, 720, "first-screen-small.png"], [1360, 900, "first-screen.png"]];
/** The size of an exported chart: three fit side by side in a README. */
const EXPORT_SIZE = { width: 280, height: 270 };
/** An answer with more parameters needs a second row of charts. */
const PARAMETERS_MAX = 3;

const near = (a, b) => Math.abs(a - b) <= 1e-9 * Math.max(Math.abs(a), Math.abs(b));
const geometricMean = (values) => Math.exp(values.reduce((sum, value) => sum + Math.log(value), 0) / values.length);

export async function checkFirstScreen(page, shots, check) {
  const data = await page.evaluate(() => window.thalweg.data);
  check(await page.locator("details[open]").count() === 0, "a fold is open at the start");
  await checkText(page, data, check);
  await checkCharts(page, data, check);
  for (const [width, height, file] of VIEWPORTS) {
    await page.setViewportSize({ width, height });
    await page.evaluate(() => new Promise((done) => { requestAnimationFrame(() => requestAnimationFrame(done)); }));
    await page.screenshot({ path: join(shots, file) });
    // Answers that stand side by side have longer columns of text, and need the larger window.
    if (data.answers[0]?.effects.length > PARAMETERS_MAX || (data.answers.length > 1 && height < 900)) continue;
    const parts = page.locator(".answer").first().locator(".sentence, .chart, pre, .workload");
    const boxes = await parts.evaluateAll((all) => all.map((e) => [e.id || e.textContent, e.getBoundingClientRect().toJSON()]));
    check(boxes.length >= 3, "the first screen lacks a sentence, a chart or the workload");
    for (const [name, box] of boxes) {
      check(box.height > 0 && box.bottom <= height && box.right <= width, `outside the first screen of ${width}x${height}: ${name}`);
    }
  }
}

async function checkText(page, data, check) {
  const text = (await page.locator("#answers").innerText()).replaceAll(/\s+/g, " ");
  const sentences = data.answers.flatMap((answer) => answer.effects).map(({ sentence }) => `${sentence.headline}: ${sentence.reason}`);
  const lines = data.answers.flatMap((answer) => answer.blocks).flatMap((block) => block.lines);
  const others = [...data.answers.flatMap((answer) => [answer.workload, ...answer.doubts]), ...data.runs.flatMap((run) => [run.figures, run.workload])];
  for (const expected of [...sentences, ...lines, ...others]) check(text.includes(expected), `not at the top of the page: ${expected}`);
}

/** The series of a chart, by their ids. */
function seriesOf(page, id) {
  return page.evaluate((chart) => Object.fromEntries(window.thalweg.charts[chart].getOption().series.map((s) => [s.id, s.data])), id);
}

async function checkCharts(page, data, check) {
  for (const [index, answer] of data.answers.entries()) {
    const suffix = index ? `-${index + 1}` : "";
    const pointOf = (name) => data.points.find((point) => point.broker === answer.broker && point.name === name);
    for (const effect of answer.effects.filter(({ levels }) => levels.length)) {
      checkEffect(await seriesOf(page, `effect-${effect.parameter}${suffix}`), { answer, effect, pointOf }, check);
    }
    const search = pointOf(answer.chosen)?.search;
    if (search) checkProbes(await seriesOf(page, `latency-by-rate${suffix}`), search, check);
  }
  for (const { point } of data.runs.filter((run) => data.points[run.point].search)) {
    checkProbes(await seriesOf(page, `run-${point}-latency-by-rate`), data.points[point].search, check);
  }
}

/** Each drawn value must be the geometric mean of the figures that the table shows for its points. */
function checkEffect(series, { answer, effect, pointOf }, check) {
  const kind = answer.objective === "end_to_end_latency" ? "end_to_end" : "latency";
  const inTable = { p99_us: (point) => Math.max(1, point.latencies[kind].percentiles.p99) };
  if (!["delivered", "sustained_rate"].includes(answer.objective)) inTable.throughput = (point) => point.bytes_per_second / 1e6;
  for (const [x, level] of effect.levels.entries()) {
    for (const metric of ["throughput", "p99_us"].filter((name) => level[name])) {
      const { value, interval } = level[metric], place = `${metric} of ${effect.parameter}=${level.label}`;
      const expected = inTable[metric] ? geometricMean(level.points.map(pointOf).map(inTable[metric])) : value;
      check(near(series[metric][x].value, expected), `${place}: ${series[metric][x].value} drawn, ${expected} in the table`);
      const drawn = series[`${metric}-interval`].find(([at]) => at === x).slice(1);
      check([...interval ?? [value, value], expected].every((end, at) => near(end, drawn[at])), `${place}: another interval or label is drawn`);
    }
  }
}

function checkProbes(series, search, check) {
  for (const field of ["p99_us", "end_to_end_p99_us"]) {
    const expected = search.probes.filter((probe) => probe[field]).map((probe) => [probe.rate, probe[field]]);
    check(JSON.stringify((series[field] ?? []).map((dot) => dot.value)) === JSON.stringify(expected), `other probes are drawn for ${field}`);
  }
}

/** The first screen's charts as [id, SVG], all of the same size. */
export function exportFirstScreen(page) {
  return page.evaluate((size) => [...document.querySelectorAll(".finding .chart")].map(({ id }) => {
    const chart = window.thalweg.charts[id];
    chart.resize(size);
    const svg = chart.renderToSVGString();
    chart.resize({ width: "auto", height: "auto" });
    return [id, svg];
  }), EXPORT_SIZE);
}
