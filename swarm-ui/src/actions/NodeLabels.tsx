// Edit a node's labels.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Labels, SwarmNode } from "../api/types.ts";
import { useSession } from "../data/session.ts";
import { useNodes } from "../data/swarm.ts";
import { commandLine } from "../model/changes.ts";
import { hostname, reference } from "../model/node.ts";
import { may } from "../model/roles.ts";
import { faultsOf, flagsOf, type Row, recordOf, rowsOf } from "../model/rows.ts";
import { Rows } from "../ui/Rows.tsx";
import { ActionButton, Confirm } from "./Action.tsx";
import { Relabelled, setLabels } from "./requests.ts";

const labelRows = (labels: Labels): Row[] => rowsOf(Object.entries(labels));

function LabelsDialog({ node, onClose }: { node: SwarmNode; onClose: () => void }): JSX.Element {
  const nodes = useNodes().data ?? [];
  const [shown, setShown] = useState(node.Spec.Labels ?? {});
  const [rows, setRows] = useState(() => labelRows(shown));
  const flags = flagsOf("label", labelRows(shown), rows);
  const run = async (): Promise<string[]> => {
    try {
      await setLabels(node.ID, shown, recordOf(rows));
      return [];
    } catch (failure) {
      if (failure instanceof Relabelled) {
        setShown(failure.now);
        setRows(labelRows(failure.now));
      }
      throw failure;
    }
  };
  return (
    <Confirm
      name="Save"
      title={`Edit the labels of ${hostname(node)}`}
      command={commandLine("node", "update", ...flags, reference(node, nodes))}
      isReady={flags.length > 0 && faultsOf(rows).size === 0}
      isEditor
      run={run}
      onClose={onClose}
    >
      <p>Tasks whose placement constraints the node no longer meets are stopped there.</p>
      <Rows label="Labels" noun="label" rows={rows} onChange={setRows} />
    </Confirm>
  );
}

export function NodeLabelsAction({ node }: { node: SwarmNode }): JSX.Element | null {
  const [isOpen, setOpen] = useState(false);
  if (!may(useSession(), "label")) return null;
  return (
    <>
      <ActionButton name="Edit labels" icon="edit" ability="label" onClick={() => setOpen(true)} />
      {isOpen && <LabelsDialog node={node} onClose={() => setOpen(false)} />}
    </>
  );
}
