// Says, above every view, when what it shows may be out of date.

import type { JSX } from "preact";
import { useCell } from "../data/cell.ts";
import { connection } from "../data/events.ts";
import { useProblems, useServices } from "../data/swarm.ts";
import { clock, sentence } from "../model/format.ts";
import { Icon } from "../ui/Icon.tsx";

const STALE = "What you see may be out of date.";

function useTrouble(): [title: string, text: string] | undefined {
  const link = useCell(connection);
  const problems = useProblems();
  const { error } = useServices();
  const hasNoLeader = [error, problems.error].some((it) => /does not have a leader/i.test(it?.message ?? ""));
  if (hasNoLeader || (problems.data?.HasQuorum === false && !problems.error)) {
    return ["No quorum", `The swarm has no leader. Tasks go on running, but nothing can be changed. ${STALE}`];
  }
  if (link.state === "lost") {
    const why = "The agent has stopped, the page was turned off, or the network is down.";
    return ["Disconnected", `What you see is from ${clock(link.since)}. ${why} Trying again…`];
  }
  return error && [error.status === 0 ? "Disconnected" : "Cannot refresh", `${sentence(error.message)}. ${STALE}`];
}

export function Banner(): JSX.Element {
  const trouble = useTrouble();
  return (
    <div role="status">
      {trouble && (
        <p class="banner">
          <Icon name="offline" />
          <span>
            <strong>{trouble[0]}.</strong> {trouble[1]}
          </span>
        </p>
      )}
    </div>
  );
}
