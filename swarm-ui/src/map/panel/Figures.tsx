// The totals of a pair of parties in the window.

import type { JSX } from "preact";
import { bytes, duration } from "../../model/format.ts";
import type { Link } from "../graph/parties.ts";

export function Figures({ pair, seconds }: { pair: Link; seconds: number }): JSX.Element {
  const { total } = pair.traffic;
  const figures = [
    ["Connections", total.Connections.toLocaleString("en")],
    ["Sent", bytes(total.SentBytes)],
    ["Received", bytes(total.ReceivedBytes)],
    ["Dropped", total.Dropped.toLocaleString("en")],
    ["Resets", total.Resets.toLocaleString("en")],
    ["Retransmitted", total.Retransmissions.toLocaleString("en")],
  ];
  return (
    <section>
      <h3>In the last {duration(Math.max(seconds, 1) * 1000)}</h3>
      <dl class="map-figures">
        {figures.map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
    </section>
  );
}
