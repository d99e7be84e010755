// What differs between two specifications.

import type { JSX } from "preact";
import { differences } from "../model/diff.ts";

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
              <del key={`-${line}`}>{line}</del>
            ))}
            {added.map((line) => (
              <ins key={`+${line}`}>{line}</ins>
            ))}
          </dd>
        </div>
      ))}
    </dl>
  );
}
