// All services by stack, and the services of one stack.

import type { JSX } from "preact";
import type { Service } from "../../api/types.ts";
import { useSession } from "../../data/session.ts";
import { useHealth, useServices, useStats } from "../../data/swarm.ts";
import { natural, plural } from "../../model/format.ts";
import { shortImage } from "../../model/image.ts";
import { may } from "../../model/roles.ts";
import { matches } from "../../model/search.ts";
import { byStack, imageOf, isJob, portText, replicas, stackOf, updatedAt } from "../../model/service.ts";
import { isTroubled, rank, type State } from "../../model/tone.ts";
import { href, setQuery, useRoute } from "../../router.ts";
import { Command } from "../../ui/Command.tsx";
import { SearchField, Segmented } from "../../ui/Controls.tsx";
import { Icon } from "../../ui/Icon.tsx";
import { Card, PageHeader } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";
import { Badge, Bar, Status } from "../../ui/Status.tsx";
import { type Column, Table } from "../../ui/Table.tsx";
import { Ago } from "../../ui/Time.tsx";
import { ImageName, Nothing } from "../parts/links.tsx";
import { Missing } from "../parts/Missing.tsx";
import { ProblemsOf } from "../parts/Problems.tsx";
import { StatsWarning, usageColumns } from "../parts/Usage.tsx";
import { ReleasesCard } from "./Releases.tsx";
import { TrialCard } from "./Trial.tsx";

function Name({ service }: { service: Service }): JSX.Element {
  const { Name: name, Mode: mode } = service.Spec;
  return (
    <span class="inline">
      <a class="name" href={href.service(name)}>
        {name}
      </a>
      {mode.Global && <Badge>global</Badge>}
      {isJob(service) && <Badge>{service.CronStatus ? "cron" : "job"}</Badge>}
    </span>
  );
}

function Replicas({ service }: { service: Service }): JSX.Element {
  const { running, desired } = replicas(service);
  const health = useHealth();
  return (
    <span class="meter replicas">
      <Bar share={running / (desired || 1)} tone={health(service).tone} />
      <span class="num">
        {running}
        <span class="muted"> / {desired}</span>
      </span>
    </span>
  );
}

const columns = (health: (service: Service) => State): Column<Service>[] => [
  { title: "Service", sort: (it) => it.Spec.Name, cell: (it) => <Name service={it} /> },
  {
    title: "State",
    sort: (it) => rank(health(it).tone),
    cell: (it) => <Status tone={health(it).tone}>{health(it).label}</Status>,
  },
  { title: "Replicas", sort: (it) => replicas(it).desired, cell: (it) => <Replicas service={it} /> },
  { title: "Image", wide: true, sort: (it) => imageOf(it.Spec), cell: (it) => <ImageName image={imageOf(it.Spec)} /> },
  {
    title: "Ports",
    wide: true,
    cell: ({ Endpoint }) => (
      <span class="mono image-name">{Endpoint?.Ports?.map(portText).join(" ") || <Nothing />}</span>
    ),
  },
];

const UPDATED: Column<Service> = {
  title: "Updated",
  numeric: true,
  wide: true,
  sort: (it) => Date.parse(updatedAt(it) ?? it.CreatedAt),
  cell: (it) => {
    const time = updatedAt(it);
    return <span class="muted">{time ? <Ago time={time} /> : <Nothing />}</span>;
  },
};

function StackHeading({ name }: { name: string }): JSX.Element {
  const mayDeploy = may(useSession(), "deploy");
  return (
    <span class="inline">
      <Icon name="stack" />
      {name ? (
        <a class="plain" href={href.stack(name)}>
          {name}
        </a>
      ) : (
        "Without a stack"
      )}
      {name && mayDeploy && (
        <a class="redeploy" href={href.deploy(name)} aria-label={`Deploy ${name}`}>
          Deploy
        </a>
      )}
    </span>
  );
}

export function ServiceTable({
  services,
  isGrouped,
}: {
  services: readonly Service[];
  isGrouped?: boolean;
}): JSX.Element {
  const stats = useStats({});
  const health = useHealth();
  const usage = new Map(stats.data?.Services.map((it) => [it.ServiceID, it]));
  const byName = services.toSorted((one, other) => natural(one.Spec.Name, other.Spec.Name));
  return (
    <>
      <Table
        label="Services"
        rows={byStack(byName).flatMap(([, members]) => members)}
        rowKey={(it) => it.ID}
        columns={[...columns(health), ...usageColumns((it: Service) => usage.get(it.ID)), UPDATED]}
        group={
          isGrouped ? { of: (it) => stackOf(it) ?? "", heading: (name) => <StackHeading name={name} /> } : undefined
        }
      />
      <StatsWarning stats={stats} />
    </>
  );
}

export function NoServices(): JSX.Element {
  return (
    <Empty icon="service" title="The swarm has no services yet">
      Deploy a stack, and it appears here.
      <Command text="swarm-manager stack deploy -c compose.yml NAME" />
    </Empty>
  );
}

function DeployLink({ stack }: { stack?: string }): JSX.Element | null {
  if (!may(useSession(), "deploy")) return null;
  return (
    <a class="button" href={href.deploy(stack)}>
      <Icon name="upload" />
      {stack ? "Deploy a new version" : "Deploy a stack"}
    </a>
  );
}

const SHOW = [
  ["", "All"],
  ["problems", "With problems"],
] as const;

export function ServicesView(): JSX.Element {
  const { query } = useRoute();
  const health = useHealth();
  const loaded = useServices();
  const [search, show] = [query.get("q") ?? "", query.get("show") ?? ""];
  const isWanted = (it: Service): boolean =>
    matches(search, it.Spec.Name, stackOf(it), shortImage(imageOf(it.Spec))) &&
    (show !== "problems" || isTroubled(health(it)));
  const list = (all: Service[]): JSX.Element => {
    const shown = all.filter(isWanted);
    if (all.length === 0) return <NoServices />;
    if (shown.length === 0) return <Empty icon="search" title="No service matches" />;
    return <ServiceTable services={shown} isGrouped={all.some(stackOf)} />;
  };
  return (
    <>
      <PageHeader title="Services" status={loaded.data && <Badge>{loaded.data.length}</Badge>}>
        <DeployLink />
      </PageHeader>
      <div class="toolbar">
        <SearchField label="Filter services" value={search} onInput={(q) => setQuery({ q })} />
        <Segmented<string> label="Show" value={show} options={SHOW} onChange={(it) => setQuery({ show: it })} />
      </div>
      <Card flush>
        <Await loaded={loaded} what="the services">
          {list}
        </Await>
      </Card>
    </>
  );
}

export function StackView({ name }: { name: string }): JSX.Element {
  const loaded = useServices();
  const services = loaded.data?.filter((it) => stackOf(it) === name) ?? [];
  if (services.length === 0) return <Missing kind="stack" name={name} loaded={loaded} />;
  return (
    <>
      <PageHeader
        title={name}
        crumbs={[["Services", "#/services"]]}
        meta={`A stack of ${plural(services.length, "service")}`}
      >
        <DeployLink stack={name} />
        <a class="button" href={href.map({ stack: name })}>
          <Icon name="map" />
          Show on the map
        </a>
      </PageHeader>
      <ProblemsOf ids={services.map((it) => it.ID)} />
      {services.map((service) => (
        <TrialCard key={service.ID} service={service} />
      ))}
      <Card flush>
        <ServiceTable services={services} />
      </Card>
      <ReleasesCard key={name} stack={name} />
    </>
  );
}
