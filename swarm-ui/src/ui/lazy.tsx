// A component whose code is loaded when it is first shown.

import type { FunctionComponent, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Empty, Loading } from "./States.tsx";

export function lazy<P extends object>(what: string, load: () => Promise<FunctionComponent<P>>): FunctionComponent<P> {
  let Loaded: FunctionComponent<P> | undefined;
  return (props: P): JSX.Element => {
    const [state, setState] = useState<"loading" | "loaded" | "failed">("loading");
    useEffect(() => {
      const keep = (component: FunctionComponent<P>): void => {
        Loaded = component;
        setState("loaded");
      };
      if (!Loaded) load().then(keep, () => setState("failed"));
    }, []);
    if (Loaded) return <Loaded {...props} />;
    if (state === "loading") return <Loading what={what} />;
    return (
      <Empty icon="offline" title={`Cannot load ${what}`}>
        The agent cannot be reached, or it was upgraded. Reload the page.
      </Empty>
    );
  };
}
