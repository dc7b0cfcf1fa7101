// The recent CPU, memory, network and disk use of a container.

import "uplot/dist/uPlot.min.css";

import type { VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";

import { get } from "../data/api";
import { store } from "../data/store";
import type { Sample } from "../data/types";
import * as format from "../format";
import { useAbortable, useLoad } from "../hooks";
import { Await, Empty } from "./basics";

interface Metric {
  title: string;
  series: Record<string, (sample: Sample) => number>;
  text: (value: number) => string;
  /** The least top of the axis, so that noise does not look like load. */
  floor: number;
}

const HEIGHT = 170;
const COLORS = ["#1f9d6b", "#4c8dea"];
const POWERS_OF_TWO = Array.from({ length: 44 }, (_, power) => 2 ** power);
const perSecond = (count: number): string => `${format.bytes(count)}/s`;
const METRICS: Metric[] = [
  { title: "CPU", series: { Used: (one) => one.cpu }, text: format.cpu, floor: 0.05 },
  { title: "Memory", series: { "Working set": (one) => one.memory }, text: format.bytes, floor: 1 << 20 },
  {
    title: "Network",
    series: { Received: (one) => one.network[0], Sent: (one) => one.network[1] },
    text: perSecond,
    floor: 1024,
  },
  {
    title: "Disk",
    series: { Read: (one) => one.disk[0], Written: (one) => one.disk[1] },
    text: perSecond,
    floor: 1024,
  },
];

function Chart({ metric, samples }: { metric: Metric; samples: Sample[] }): VNode {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | undefined>(undefined);
  useAbortable((signal) => {
    const element = box.current;
    if (!element) return;
    const axis = { stroke: "#85909c", grid: { stroke: "#85909c30", width: 1 }, ticks: { show: false } };
    const series = Object.keys(metric.series).map((label, index) => ({
      label,
      stroke: COLORS[index],
      fill: label === "Limit" ? undefined : `${COLORS[index]}22`,
      width: 2,
      value: (_: uPlot, value: number | null) => (value === null ? "–" : metric.text(value)),
    }));
    const chart = new uPlot(
      {
        width: element.clientWidth,
        height: HEIGHT,
        padding: [10, 30, 0, 0],
        series: [{ value: (_, time: number | null) => (time === null ? "–" : format.clock(time * 1000)) }, ...series],
        scales: { y: { range: (_, __, max) => [0, Math.max(metric.floor, max * 1.1)] } },
        axes: [
          {
            ...axis,
            size: 30,
            space: 80,
            incrs: [1, 5, 15, 30, 60, 300, 900, 1800],
            values: (_, times) => times.map((time) => format.clock(time * 1000)),
          },
          {
            ...axis,
            size: 80,
            incrs: metric.text === format.cpu ? undefined : POWERS_OF_TWO,
            values: (_, values) => values.map(metric.text),
          },
        ],
      },
      [],
      element,
    );
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    plot.current = chart;
    signal.addEventListener("abort", () => (observer.disconnect(), chart.destroy()));
  }, []);
  const values = Object.values(metric.series);
  useEffect(
    () => plot.current?.setData([samples.map((one) => one.time), ...values.map((value) => samples.map(value))]),
    [samples],
  );
  const last = samples.at(-1);
  return (
    <figure class="card padded">
      <figcaption class="row">
        <h3>{metric.title}</h3>
        <span class="muted">{last && values.map((value) => metric.text(value(last))).join(" / ")}</span>
      </figcaption>
      <div ref={box} />
    </figure>
  );
}

export function Charts({ container, node }: { container: string; node: string }): VNode {
  const loaded = useLoad(container, () => get<Sample[]>(`docker/orc/v1/resources/${container}`, { node }), {
    everyMs: 5000,
  });
  const limit = store.nodeSamples.get(node)?.memoryLimits?.[container];
  const withLimit = (metric: Metric): Metric =>
    limit && metric.title === "Memory" ? { ...metric, series: { ...metric.series, Limit: () => limit } } : metric;
  return (
    <Await loaded={loaded}>
      {(samples) =>
        samples.length === 0 ? (
          <Empty>No samples from the last hour. A running container gets its first within a few seconds.</Empty>
        ) : (
          <div class="grid charts">
            {METRICS.map((metric) => (
              <Chart key={`${metric.title}/${limit}`} metric={withLimit(metric)} samples={samples} />
            ))}
          </div>
        )
      }
    </Await>
  );
}
