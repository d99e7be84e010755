// The frame around the views, and which view a route shows.

import "./shell.css";
import type { JSX } from "preact";
import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import { useCell } from "../data/cell.ts";
import { followEvents } from "../data/events.ts";
import { login } from "../data/session.ts";
import { useRoute } from "../router.ts";
import { lazy } from "../ui/lazy.tsx";
import { PageHeader } from "../ui/Page.tsx";
import { Empty } from "../ui/States.tsx";
import { DeployView } from "../views/deploy/Deploy.tsx";
import { EventsView } from "../views/Events.tsx";
import { FilesView, FileView } from "../views/Files.tsx";
import { NetworksView, NetworkView } from "../views/Networks.tsx";
import { NodeView } from "../views/nodes/Node.tsx";
import { NodesView } from "../views/nodes/Nodes.tsx";
import { Overview } from "../views/Overview.tsx";
import { ServiceView } from "../views/services/Service.tsx";
import { ServicesView, StackView } from "../views/services/Services.tsx";
import { TaskView } from "../views/services/Task.tsx";
import { VolumesView, VolumeView } from "../views/volumes/Volumes.tsx";
import { Banner } from "./Banner.tsx";
import { Help, useKeys } from "./keys.tsx";
import { LoginView } from "./Login.tsx";
import { Palette } from "./Palette.tsx";
import { Sidebar } from "./Sidebar.tsx";

const MapView = lazy("the map", async () => (await import("../map/MapView.tsx")).MapView);

function route([section, name, tab]: readonly string[]): JSX.Element | undefined {
  switch (section) {
    case undefined:
      return <Overview />;
    case "map":
      return <MapView />;
    case "services":
      return name ? <ServiceView name={name} tab={tab} /> : <ServicesView />;
    case "stacks":
      return name ? <StackView name={name} /> : <ServicesView />;
    case "deploy":
      return <DeployView stack={name} />;
    case "tasks":
      return name ? <TaskView id={name} tab={tab} /> : undefined;
    case "nodes":
      return name ? <NodeView name={name} /> : <NodesView />;
    case "networks":
      return name ? <NetworkView name={name} /> : <NetworksView />;
    case "volumes":
      return name ? <VolumeView name={name} /> : <VolumesView />;
    case "secrets":
      return name ? <FileView kind="secret" name={name} /> : <FilesView kind="secret" />;
    case "configs":
      return name ? <FileView kind="config" name={name} /> : <FilesView kind="config" />;
    case "events":
      return <EventsView />;
    default:
      return undefined;
  }
}

function View({ path }: { path: readonly string[] }): JSX.Element {
  const [error] = useErrorBoundary((it) => console.error(it));
  const view = error ? undefined : route(path);
  return (
    view ?? (
      <>
        <PageHeader title={error ? "This view has failed" : "Not found"} />
        <Empty icon="alert" title={error ? String(error) : "The page has nothing at this address"}>
          <a href="#/">Go to the overview</a>
        </Empty>
      </>
    )
  );
}

function Frame(): JSX.Element {
  const { path } = useRoute();
  const [overlay, setOverlay] = useState<"search" | "help">();
  const main = useRef<HTMLElement>(null);
  const object = path.slice(0, 2).join("/");
  const shown = useRef(object);
  useEffect(followEvents, []);
  useKeys(setOverlay);
  useEffect(() => {
    if (shown.current === object) return;
    shown.current = object;
    main.current?.focus({ preventScroll: true });
    main.current?.scrollTo(0, 0);
  }, [object]);
  const close = (): void => setOverlay(undefined);
  return (
    <div class="frame">
      <button type="button" class="button skip" onClick={() => main.current?.focus()}>
        Skip to the content
      </button>
      <Sidebar onOpen={setOverlay} />
      <div class="frame-content">
        <Banner />
        <main ref={main} tabIndex={-1} class={path[0] === "map" ? "full" : undefined}>
          <View key={object} path={path} />
        </main>
      </div>
      {overlay === "search" && <Palette onClose={close} />}
      {overlay === "help" && <Help onClose={close} />}
    </div>
  );
}

export function App(): JSX.Element {
  const now = useCell(login);
  return now.state === "in" ? <Frame /> : <LoginView login={now} />;
}
