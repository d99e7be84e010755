// Drain a node, and make it active again.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { SwarmNode } from "../api/types.ts";
import { useNodes, useVolumes } from "../data/swarm.ts";
import { commandLine } from "../model/changes.ts";
import { hostname, reference } from "../model/node.ts";
import { onDrain } from "../model/volume.ts";
import { Notice } from "../ui/States.tsx";
import { ActionButton, Confirm } from "./Action.tsx";
import { setAvailability } from "./requests.ts";

function DrainConsequences({ node }: { node: SwarmNode }): JSX.Element {
  const volumes = useVolumes().data?.Volumes.filter((it) => it.NodeID === node.ID) ?? [];
  const isOther = (it: SwarmNode): boolean =>
    it.ID !== node.ID && it.Status.State === "ready" && it.Spec.Availability === "active";
  const hasOthers = useNodes().data?.some(isOther);
  const warnings = [
    hasOthers ? undefined : "No other node is active, so no task can start again.",
    ...volumes.map(onDrain),
  ];
  return (
    <>
      <p>Its tasks stop and start again on other nodes. It gets no new ones until you activate it.</p>
      {warnings.map(
        (text) =>
          text && (
            <Notice key={text} tone="warn">
              {text}
            </Notice>
          ),
      )}
    </>
  );
}

export function NodeAction({ node }: { node: SwarmNode }): JSX.Element {
  const [wanted, setWanted] = useState<"drain" | "active">();
  const nodes = useNodes().data ?? [];
  const name = wanted === "drain" ? "Drain" : "Activate";
  const now = node.Spec.Availability;
  return (
    <>
      {now !== "active" && (
        <ActionButton name="Activate" icon="play" ability="drain" onClick={() => setWanted("active")} />
      )}
      {now !== "drain" && <ActionButton name="Drain" icon="drain" ability="drain" onClick={() => setWanted("drain")} />}
      {wanted && (
        <Confirm
          name={name}
          title={`${name} ${hostname(node)}`}
          command={commandLine("node", "update", "--availability", wanted, reference(node, nodes))}
          isReady
          isDangerous={wanted === "drain"}
          run={() => setAvailability(node.ID, wanted)}
          onClose={() => setWanted(undefined)}
        >
          {wanted === "drain" ? (
            <DrainConsequences node={node} />
          ) : (
            <p>It gets new tasks again. Running tasks stay where they are.</p>
          )}
        </Confirm>
      )}
    </>
  );
}
