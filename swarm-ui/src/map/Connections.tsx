// Who calls a service, and whom it calls.

import type { JSX } from "preact";
import { href } from "../router.ts";
import { Card } from "../ui/Page.tsx";
import { Await, Empty } from "../ui/States.tsx";
import { Caveats } from "./Caveats.tsx";
import { EdgeTable } from "./EdgeTable.tsx";
import { DEFAULT_WINDOW } from "./graph/options.ts";
import type { Link } from "./graph/parties.ts";
import { useTraffic } from "./useTraffic.ts";
import "./map.css";

const WINDOW = `last ${DEFAULT_WINDOW / 60} minutes`;

export function Connections({ service }: { service: string }): JSX.Element {
  const loaded = useTraffic(DEFAULT_WINDOW);
  const id = `service:${service}`;
  const stack = loaded.data?.world.parties.get(id)?.stack;
  const part = (title: string, pairs: Link[], nothing: string): JSX.Element => (
    <Card title={title} note={WINDOW} actions={<a href={href.map({ stack, service })}>Show on the map</a>} flush>
      {pairs.length > 0 ? (
        <EdgeTable label={title} pairs={pairs} hrefOf={(it) => href.map({ stack, from: it.from.id, to: it.to.id })} />
      ) : (
        <Empty icon="map" title={nothing} />
      )}
    </Card>
  );
  return (
    <Await loaded={loaded} what="the traffic">
      {({ matrix, world: { pairs } }) => (
        <div class="map-connections">
          <Caveats matrix={matrix} error={loaded.error} />
          {part(
            "Inbound",
            pairs.filter(({ to }) => to.id === id),
            "Nothing has connected to this service",
          )}
          {part(
            "Outbound",
            pairs.filter(({ from }) => from.id === id),
            "This service has connected to nothing",
          )}
        </div>
      )}
    </Await>
  );
}
