// What differs between two specifications.

import type { JSX } from "preact";
import { differences } from "../model/diff.ts";

/** A whole digest would drown the change of the tag before it. */
function short(line: string): string {
  return line.replace(/(@sha256:[0-9a-f]{12})[0-9a-f]{52}$/, "$1…");
}

export function Diff({ before, after }: { before: unknown; after: unknown }): JSX.Element {
  const all = differences(before, after);
  if (all.length === 0) return <p class="card-note">No member that you can see differs.</p>;
  return (
    <dl class="diff">
      {all.map(({ path, removed, added }) => (
        <div key={path}>
          <dt>{path}</dt>
          <dd>
            {removed.map((line) => (
              <del key={`-${line}`} title={line}>
                {short(line)}
              </del>
            ))}
            {added.map((line) => (
              <ins key={`+${line}`} title={line}>
                {short(line)}
              </ins>
            ))}
          </dd>
        </div>
      ))}
    </dl>
  );
}
