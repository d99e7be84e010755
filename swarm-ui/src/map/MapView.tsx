// Who talks to whom: the picture or its table, and the panel of what is selected.

import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import type { ApiError } from "../api/client.ts";
import { plural } from "../model/format.ts";
import { href, setQuery, useRoute } from "../router.ts";
import { Card, PageHeader } from "../ui/Page.tsx";
import { Await, Empty } from "../ui/States.tsx";
import { Badge } from "../ui/Status.tsx";
import { Caveats } from "./Caveats.tsx";
import { EdgeTable } from "./EdgeTable.tsx";
import { type Graph, graphOf } from "./graph/graph.ts";
import { type Options, parseOptions, type Scope, selecting } from "./graph/options.ts";
import type { Link } from "./graph/parties.ts";
import { TONES } from "./Mark.tsx";
import { Panel } from "./panel/Panel.tsx";
import { Picture } from "./picture/Picture.tsx";
import { Toolbar } from "./Toolbar.tsx";
import { type Observed, useTraffic } from "./useTraffic.ts";
import "./map.css";

function Nothing({ scope }: { scope: Scope }): JSX.Element {
  if (scope.problems) {
    return (
      <Empty icon="check" title="No problems">
        No packet was dropped or audited in this window, and no service lacks replicas.
      </Empty>
    );
  }
  if (scope.stack || scope.hide.length > 0) return <Empty icon="search" title="Nothing matches the filters" />;
  return (
    <Empty icon="map" title="No traffic yet">
      An edge appears here a few seconds after its first packet.
    </Empty>
  );
}

function Summary({ graph }: { graph: Graph }): JSX.Element {
  const badges = (["denied", "dropped", "audited"] as const).map((state) => {
    const number = graph.pairs.filter(({ traffic }) => traffic.state === state).length;
    return (
      number > 0 && (
        <Badge key={state} tone={TONES[state]}>
          {number} {state === "dropped" ? "with drops" : state}
        </Badge>
      )
    );
  });
  return (
    <>
      <span class="muted num">{graph.pairs.length > 0 ? plural(graph.pairs.length, "edge") : "no traffic"}</span>
      {badges}
    </>
  );
}

interface BodyProps {
  observed: Observed;
  error: ApiError | undefined;
  graph: Graph;
  options: Options;
}

function Body({ observed, error, graph, options }: BodyProps): JSX.Element {
  const { query } = useRoute();
  const { scope, selection, table } = options;
  const hrefOf = ({ from, to }: Link): string =>
    href.map({ ...Object.fromEntries(query), ...selecting({ kind: "edge", from: from.id, to: to.id }) });
  const content = (): JSX.Element => {
    if ((table ? graph.pairs : graph.cards).length === 0) return <Nothing scope={scope} />;
    // Another stack or another kind of edges is another picture, with a layout and a viewport of its own.
    if (!table) return <Picture key={`${scope.stack} ${scope.problems}`} graph={graph} options={options} />;
    return (
      <div class="map-table">
        <Card flush>
          <EdgeTable label="Edges" pairs={graph.pairs} hrefOf={hrefOf} />
        </Card>
      </div>
    );
  };
  return (
    <>
      <Caveats matrix={observed.matrix} error={error} />
      <div class="map-body" data-stale={error !== undefined}>
        <div class="map-main">{content()}</div>
        {selection && <Panel observed={observed} options={options} selection={selection} />}
      </div>
    </>
  );
}

export function MapView(): JSX.Element {
  const options = parseOptions(useRoute().query);
  const loaded = useTraffic(options.since);
  const world = loaded.data?.world;
  const graph = useMemo(() => world && graphOf(world, options.scope), [world, JSON.stringify(options.scope)]);
  const onKeyDown = ({ key }: KeyboardEvent): void => {
    if (key === "Escape") setQuery(selecting(undefined));
  };
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: the key comes from the controls within
    <div class="map" onKeyDown={onKeyDown}>
      <PageHeader title="Map" status={graph && <Summary graph={graph} />}>
        <Toolbar options={options} world={world} />
      </PageHeader>
      <Await loaded={loaded} what="the traffic">
        {(observed) => graph && <Body observed={observed} error={loaded.error} graph={graph} options={options} />}
      </Await>
    </div>
  );
}
