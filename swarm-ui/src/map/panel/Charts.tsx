// The history of a pair of parties, over all its ports.

import type { JSX } from "preact";
import { query } from "../../api/client.ts";
import { TimeChart } from "../../chart/TimeChart.tsx";
import { usePoll } from "../../data/poll.ts";
import { Await } from "../../ui/States.tsx";
import type { Counts, History } from "../graph/matrix.ts";
import type { Link } from "../graph/parties.ts";
import { byteRate, microseconds, perSecond } from "../graph/traffic.ts";
import { POLL_MS } from "../useTraffic.ts";

const HEIGHT = 84;

function All({ history, hasDrops }: { history: History; hasDrops: boolean }): JSX.Element {
  const rate = (name: keyof Counts): number[] => history[name].map((value) => value / history.Step);
  const common = { times: history.Time, height: HEIGHT };
  const drops = (
    <TimeChart
      {...common}
      title="Packets"
      format={perSecond}
      series={[
        { label: "dropped", values: rate("Dropped"), tone: "bad" },
        { label: "retransmitted", values: rate("Retransmissions"), tone: "warn" },
      ]}
    />
  );
  const passed = (
    <>
      <TimeChart
        {...common}
        title="Bytes"
        format={byteRate}
        series={[
          { label: "received", values: rate("ReceivedBytes") },
          { label: "sent", values: rate("SentBytes") },
        ]}
      />
      <TimeChart
        {...common}
        title="Connections"
        format={perSecond}
        series={[
          { label: "new", values: rate("Connections") },
          { label: "reset", values: rate("Resets"), tone: "warn" },
        ]}
      />
    </>
  );
  const hasPassed = [history.SentBytes, history.ReceivedBytes, history.Connections].flat().some(Boolean);
  return (
    <>
      {hasDrops && drops}
      {(hasPassed || !hasDrops) && passed}
      {history.RttP50.some((value) => value !== null) && (
        <TimeChart
          {...common}
          title="Round-trip time"
          format={microseconds}
          series={[
            { label: "p50", values: history.RttP50 },
            { label: "p99", values: history.RttP99 },
          ]}
        />
      )}
      {!hasDrops && drops}
    </>
  );
}

export function Charts({ pair, since }: { pair: Link; since: number }): JSX.Element {
  const filter = { source: pair.edges[0]?.Source, destination: pair.edges[0]?.Destination, since };
  const loaded = usePoll<History>(`/traffic/matrix/history${query(filter)}`, POLL_MS);
  return (
    <section class="map-charts" aria-label="History">
      <Await loaded={loaded} what="the history">
        {(history) => <All history={history} hasDrops={pair.traffic.total.Dropped > 0} />}
      </Await>
    </section>
  );
}
