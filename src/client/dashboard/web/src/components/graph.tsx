// A project's services, what each depends on, and their networks.

import { Graph as Digraph, layout } from "@dagrejs/dagre";
import type { VNode } from "preact";
import { useMemo } from "preact/hooks";

import type { Project, Service } from "../data/model";
import { Empty } from "./basics";
import { Readiness } from "./readiness";

interface Point {
  x: number;
  y: number;
}
interface Shape extends Point {
  width: number;
  height: number;
}
type Edge = [from: string, to: string];

const MAX_SERVICES = 150;
const MAX_NAME = 24;
const CHARACTER_WIDTH = 8;
const MARGIN = 8;
const NETWORK = "network/";

const shorten = (name: string): string => (name.length > MAX_NAME ? `${name.slice(0, MAX_NAME - 1)}…` : name);
const idOf = (service: Service): string => `${service.kind}/${service.name}`;

function arrange(
  names: Map<string, string>,
  edges: Edge[],
): { top: number; size: number[]; shapes: Map<string, Shape>; paths: Point[][] } {
  const graph = new Digraph();
  graph.setGraph({ rankdir: "LR", nodesep: 20, ranksep: 56, marginx: MARGIN, marginy: MARGIN });
  for (const [id, name] of names) {
    const isNetwork = id.startsWith(NETWORK);
    graph.setNode(id, {
      width: Math.max(isNetwork ? 0 : 120, name.length * CHARACTER_WIDTH + 32),
      height: isNetwork ? 28 : 52,
    });
  }
  for (const [from, to] of edges) graph.setEdge(from, to, {});
  layout(graph);
  const { width, height } = graph.graph() as Shape;
  const paths = edges.map(([from, to]) => (graph.edge(from, to) as { points: Point[] }).points);
  // dagre's size covers only the nodes, and an edge may pass above or below all of them.
  const top = paths.flat().reduce((least, { y }) => Math.min(least, y - MARGIN), 0);
  const bottom = paths.flat().reduce((most, { y }) => Math.max(most, y + MARGIN), height);
  return {
    top,
    size: [width, bottom - top],
    shapes: new Map([...names.keys()].map((id) => [id, graph.node(id) as Shape])),
    paths,
  };
}

/** A curve that starts and ends on the outer points, and bends towards those between. */
function curve(points: Point[]): string {
  const segment = (point: Point, index: number): string => {
    const next = points[index + 1];
    if (index === 0 || !next) return `${index === 0 ? "M" : "L"}${point.x},${point.y}`;
    return `Q${point.x},${point.y} ${(point.x + next.x) / 2},${(point.y + next.y) / 2}`;
  };
  return points.map(segment).join("");
}

export function Graph({ project }: { project: Project }): VNode {
  const services = [...project.services.values()].filter((one) => one.kind !== "Group");
  services.sort((a, b) => a.name.localeCompare(b.name));
  const names = new Map(services.map((one) => [idOf(one), shorten(one.name)]));
  const edges: Edge[] = [];
  for (const service of services) {
    const needed = services.filter((one) => service.dependsOn.includes(one.swarmName ?? one.name));
    edges.push(...needed.map((one): Edge => [idOf(service), idOf(one)]));
    for (const network of service.networks.toSorted()) {
      names.set(NETWORK + network, shorten(network.replace(`${project.name}_`, "")));
      edges.push([idOf(service), NETWORK + network]);
    }
  }
  const isDrawn = edges.length > 0 && services.length <= MAX_SERVICES;
  const drawing = useMemo(() => isDrawn && arrange(names, edges), [JSON.stringify([[...names], edges])]);
  if (!drawing)
    return (
      <Empty>
        {edges.length > 0
          ? `The graph shows at most ${MAX_SERVICES} services.`
          : "These services declare no dependencies or networks."}
      </Empty>
    );

  const box = (id: string, radius: number): VNode => {
    const { width, height } = drawing.shapes.get(id) ?? { width: 0, height: 0 };
    return <rect x={-width / 2} y={-height / 2} width={width} height={height} rx={radius} />;
  };
  const place = (id: string): string => `translate(${drawing.shapes.get(id)?.x} ${drawing.shapes.get(id)?.y})`;
  return (
    <figure class="card graph">
      <svg
        width={drawing.size[0]}
        height={drawing.size[1]}
        viewBox={`0 ${drawing.top} ${drawing.size.join(" ")}`}
        style={{ "--width": `${drawing.size[0]}px` }}
        role="group"
        aria-label="Dependencies and networks"
      >
        <marker id="arrow" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="6" markerHeight="6" orient="auto">
          <path d="M0 0 8 4 0 8z" />
        </marker>
        {edges.map(([, to], index) => (
          <path class={to.startsWith(NETWORK) ? "member" : "depends"} d={curve(drawing.paths[index] ?? [])} />
        ))}
        {[...names]
          .filter(([id]) => id.startsWith(NETWORK))
          .map(([id, name]) => (
            <g class="network" transform={place(id)}>
              {box(id, 14)}
              <text y="4">{name}</text>
            </g>
          ))}
        {services.map((service) => (
          <a
            href={`?service=${encodeURIComponent(service.name)}`}
            class={service.status.health}
            aria-label={`${service.name}: ${service.status.text}`}
          >
            <g transform={place(idOf(service))}>
              {box(idOf(service), 8)}
              <text y="-3">{shorten(service.name)}</text>
              <text y="15" class="detail">
                <Readiness service={service} suffix=" ready" />
              </text>
            </g>
          </a>
        ))}
      </svg>
      <figcaption class="muted">An arrow points to a dependency, and a dashed line to a network.</figcaption>
    </figure>
  );
}
