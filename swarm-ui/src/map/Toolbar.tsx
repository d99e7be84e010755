// The map's filters. Each of them changes only the link.

import type { JSX } from "preact";
import { natural } from "../model/format.ts";
import { setQuery } from "../router.ts";
import { Segmented } from "../ui/Controls.tsx";
import { Icon } from "../ui/Icon.tsx";
import { DEFAULT_WINDOW, listing, type Options, WINDOWS } from "./graph/options.ts";
import type { World } from "./graph/parties.ts";

export function Toolbar({ options, world }: { options: Options; world: World | undefined }): JSX.Element {
  const { stack, problems, hide } = options.scope;
  const named = [stack, ...[...(world?.parties.values() ?? [])].map((party) => party.stack)];
  const stacks = [...new Set(named.filter((it) => it !== undefined))].sort(natural);
  return (
    <>
      {hide.map((id) => {
        const name = world?.parties.get(id)?.name ?? id;
        const show = (): void => setQuery({ hide: listing(hide, id, false) });
        return (
          <button key={id} type="button" class="button quiet" title={`Show ${name} again`} onClick={show}>
            Hidden: {name}
            <Icon name="close" />
          </button>
        );
      })}
      <select
        class="field"
        aria-label="Stack"
        value={stack ?? ""}
        onChange={(event) => setQuery({ stack: event.currentTarget.value })}
      >
        <option value="">All stacks</option>
        {stacks.map((name) => (
          <option key={name} value={name}>
            {name}
          </option>
        ))}
      </select>
      <button
        type="button"
        class="button map-toggle"
        aria-pressed={problems}
        onClick={() => setQuery({ problems: problems ? undefined : "1" })}
      >
        <Icon name={problems ? "check" : "alert"} />
        Problems only
      </button>
      <Segmented
        label="Time window"
        value={`${options.since}`}
        options={WINDOWS.map(([seconds, text]) => [`${seconds}`, text])}
        onChange={(since) => setQuery({ since: since === `${DEFAULT_WINDOW}` ? undefined : since })}
      />
      <Segmented
        label="View"
        value={options.table ? "table" : "picture"}
        options={[
          ["picture", "Graph"],
          ["table", "Table"],
        ]}
        onChange={(view) => setQuery({ view: view === "table" ? view : undefined })}
      />
    </>
  );
}
