// A service: its header, its actions and its tabs.

import "./services.css";
import type { JSX } from "preact";
import { ServiceActions } from "../../actions/ServiceActions.tsx";
import type { Service, Task } from "../../api/types.ts";
import type { Loaded } from "../../data/poll.ts";
import { useSession } from "../../data/session.ts";
import { useHealth, useNetworks, useServices, useStats, useTasks, useVolumes } from "../../data/swarm.ts";
import type { FileKind } from "../../model/files.ts";
import { memory, plural } from "../../model/format.ts";
import { digestOf } from "../../model/image.ts";
import { type Ability, may } from "../../model/roles.ts";
import { imageOf, isJob, mode, networkIds, portText, replicas, stackOf, updatedAt } from "../../model/service.ts";
import { isMountOf } from "../../model/volume.ts";
import { href } from "../../router.ts";
import { lazy } from "../../ui/lazy.tsx";
import { Card, Facts, LabelList, PageHeader, Tabs } from "../../ui/Page.tsx";
import { StateBadge } from "../../ui/Status.tsx";
import { Ago } from "../../ui/Time.tsx";
import { ImageName } from "../parts/links.tsx";
import { Missing } from "../parts/Missing.tsx";
import { ProblemsOf } from "../parts/Problems.tsx";
import { UsageCard } from "../parts/Usage.tsx";
import { DecisionsCard, HoldNotice, ScheduleCard } from "./Decisions.tsx";
import { Logs } from "./Logs.tsx";
import { Rollout, Specification } from "./Rollout.tsx";
import { TasksCard } from "./Tasks.tsx";
import { Terminal } from "./Terminal.tsx";
import { TrialCard } from "./Trial.tsx";

const Connections = lazy("the traffic", async () => (await import("../../map/Connections.tsx")).Connections);

const TABS: readonly (readonly [id: string, text: string, needs?: Ability])[] = [
  ["", "Tasks"],
  ["logs", "Logs", "logs"],
  ["rollout", "Rollout"],
  ["traffic", "Traffic", "traffic"],
  ["terminal", "Terminal", "terminal"],
  ["spec", "Specification"],
];

function resources({ NanoCPUs, MemoryBytes }: { NanoCPUs?: number; MemoryBytes?: number } = {}): string {
  return [NanoCPUs && plural(NanoCPUs / 1e9, "CPU"), MemoryBytes && memory(MemoryBytes)].filter(Boolean).join(", ");
}

function Details({ service }: { service: Service }): JSX.Element {
  const { ContainerSpec, Resources, Placement } = service.Spec.TaskTemplate;
  const networks = useNetworks().data?.filter((it) => networkIds(service).includes(it.Id)) ?? [];
  const volumes = useVolumes().data?.Volumes.filter((it) =>
    ContainerSpec?.Mounts?.some((mount) => isMountOf(mount, it.Name)),
  );
  const code = (text: string): JSX.Element => <code key={text}>{text}</code>;
  const link = (to: (name: string) => string) => (it: { Name: string }) => (
    <a key={it.Name} href={to(it.Name)}>
      {it.Name}
    </a>
  );
  const file = (kind: FileKind, name: string): JSX.Element => link((it) => href.file(kind, it))({ Name: name });
  const updated = updatedAt(service);
  const digest = digestOf(imageOf(service.Spec));
  return (
    <Card title="Details">
      <Facts
        items={[
          ["ID", code(service.ID)],
          ["Digest", digest ? code(digest.slice(0, 19)) : "not pinned"],
          ["Ports", service.Endpoint?.Ports?.map((it) => code(`${portText(it)} ${it.PublishMode ?? ""}`))],
          ["Networks", networks.map(link(href.network))],
          ["Virtual IPs", service.Endpoint?.VirtualIPs?.map((it) => code(it.Addr ?? ""))],
          ["Volumes", volumes?.map(link(href.volume))],
          ["Secrets", ContainerSpec?.Secrets?.map((it) => file("secret", it.SecretName))],
          ["Configs", ContainerSpec?.Configs?.map((it) => file("config", it.ConfigName))],
          ["Constraints", Placement?.Constraints?.map(code)],
          ["Reservation", resources(Resources?.Reservations)],
          ["Limit", resources(Resources?.Limits)],
          ["Created", <Ago key="created" time={service.CreatedAt} />],
          ["Updated", updated && <Ago key="updated" time={updated} />],
        ]}
      />
    </Card>
  );
}

function Summary({ service, tasks }: { service: Service; tasks: Loaded<Task[]> }): JSX.Element {
  const stats = useStats({ services: service.ID, tasks: true });
  return (
    <div class="columns">
      <div class="column">
        <TasksCard tasks={tasks} stats={stats.data} hide="service" />
        <DecisionsCard service={service} />
        <UsageCard
          id={service.ID}
          stats={stats}
          usage={stats.data?.Services.find((it) => it.ServiceID === service.ID)}
        />
      </div>
      <div class="column">
        <ScheduleCard service={service} />
        <Details service={service} />
        <Card title="Labels">
          <LabelList labels={service.Spec.Labels} />
        </Card>
      </div>
    </div>
  );
}

function Tab({ service, tab }: { service: Service; tab: string }): JSX.Element {
  const tasks = useTasks({ service: [service.ID] });
  const name = service.Spec.Name;
  switch (tab) {
    case "logs":
      return <Logs object={`/services/${service.ID}`} name={name} tasks={tasks} serviceId={service.ID} />;
    case "rollout":
      return <Rollout service={service} tasks={tasks} />;
    case "traffic":
      return <Connections service={name} />;
    case "terminal":
      return <Terminal tasks={tasks} />;
    case "spec":
      return <Specification service={service} />;
    default:
      return <Summary service={service} tasks={tasks} />;
  }
}

export function ServiceView({ name, tab = "" }: { name: string; tab?: string }): JSX.Element {
  const loaded = useServices();
  const session = useSession();
  const health = useHealth();
  const service = loaded.data?.find((it) => it.Spec.Name === name) ?? loaded.data?.find((it) => it.ID === name);
  if (!service) return <Missing kind="service" name={name} loaded={loaded} />;
  const [stack, state, { running, desired }] = [stackOf(service), health(service), replicas(service)];
  const tabs = TABS.map(([id, text, needs]) => {
    return { id, text, to: href.service(name, id || undefined), isLocked: needs && !may(session, needs, service.ID) };
  });
  return (
    <>
      <PageHeader
        title={service.Spec.Name}
        crumbs={[["Services", "#/services"], ...(stack ? [[stack, href.stack(stack)] as const] : [])]}
        status={<StateBadge state={state} />}
        meta={
          <>
            {!service.CronStatus && (
              <span class="num">
                {running} of {desired} {isJob(service) ? "completed" : "running"}
              </span>
            )}
            <span>{mode(service)}</span>
            <ImageName image={imageOf(service.Spec)} />
          </>
        }
      >
        <ServiceActions key={service.ID} service={service} />
      </PageHeader>
      <ProblemsOf ids={[service.ID]} />
      <HoldNotice service={service} />
      <TrialCard service={service} />
      <Tabs label="Service" current={tab} tabs={tabs} />
      <Tab key={service.ID} service={service} tab={tab} />
    </>
  );
}
