// The swarm's networks, and the services on each.

import type { JSX } from "preact";
import type { Network, Service } from "../api/types.ts";
import { useNetworks, useServices } from "../data/swarm.ts";
import { natural } from "../model/format.ts";
import { isEncrypted } from "../model/network.ts";
import { matches } from "../model/search.ts";
import { networkIds } from "../model/service.ts";
import { href, setQuery, useRoute } from "../router.ts";
import { SearchField } from "../ui/Controls.tsx";
import { Card, Facts, LabelList, PageHeader } from "../ui/Page.tsx";
import { Await, Empty } from "../ui/States.tsx";
import { Badge } from "../ui/Status.tsx";
import { type Column, Table } from "../ui/Table.tsx";
import { Ago } from "../ui/Time.tsx";
import { ContainersCard } from "./parts/Containers.tsx";
import { Missing } from "./parts/Missing.tsx";
import { ServiceTable } from "./services/Services.tsx";

function subnets(network: Network): string {
  return network.IPAM?.Config?.map((it) => it.Subnet).join(" ") ?? "";
}

function Traits({ network: { Ingress, Internal, Attachable, Options } }: { network: Network }): JSX.Element {
  const encrypted = isEncrypted({ Options });
  const traits = Object.entries({ ingress: Ingress, internal: Internal, attachable: Attachable, encrypted });
  return <>{traits.map(([name, isSet]) => isSet && <Badge key={name}>{name}</Badge>)}</>;
}

/** A service is on the ingress network by its published ports, without naming it. */
function members(network: Network, services: readonly Service[]): Service[] {
  const hasAddress = (it: Service): boolean =>
    Boolean(it.Endpoint?.VirtualIPs?.some((vip) => vip.NetworkID === network.Id));
  return services.filter((it) => networkIds(it).includes(network.Id) || hasAddress(it));
}

export function NetworksView(): JSX.Element {
  const search = useRoute().query.get("q") ?? "";
  const loaded = useNetworks();
  const services = useServices().data ?? [];
  const name = (it: Network): JSX.Element => (
    <span class="inline">
      <a class="name" href={href.network(it.Name)}>
        {it.Name}
      </a>
      <Traits network={it} />
    </span>
  );
  const count = (it: Network): number => members(it, services).length;
  const columns: Column<Network>[] = [
    { title: "Network", sort: (it) => it.Name, cell: name },
    { title: "Driver", sort: (it) => it.Driver, cell: (it) => it.Driver },
    { title: "Subnets", wide: true, sort: subnets, cell: (it) => <code>{subnets(it)}</code> },
    { title: "Services", numeric: true, sort: count, cell: count },
  ];
  const list = (all: Network[]): JSX.Element => {
    const rows = all
      .filter((it) => matches(search, it.Name, subnets(it)))
      .sort((one, other) => natural(one.Name, other.Name));
    if (rows.length > 0) return <Table label="Networks" rows={rows} rowKey={(it) => it.Id} columns={columns} />;
    return <Empty icon="network" title={all.length > 0 ? "No network matches" : "The swarm has no networks"} />;
  };
  return (
    <>
      <PageHeader title="Networks" status={loaded.data && <Badge>{loaded.data.length}</Badge>} />
      <div class="toolbar">
        <SearchField label="Filter networks" value={search} onInput={(q) => setQuery({ q })} />
      </div>
      <Card flush>
        <Await loaded={loaded} what="the networks">
          {list}
        </Await>
      </Card>
    </>
  );
}

export function NetworkView({ name }: { name: string }): JSX.Element {
  const loaded = useNetworks();
  const services = useServices();
  const network = loaded.data?.find((it) => it.Name === name || it.Id === name);
  if (!network) return <Missing kind="network" name={name} loaded={loaded} />;
  return (
    <>
      <PageHeader title={network.Name} crumbs={[["Networks", "#/networks"]]} status={<Traits network={network} />} />
      <div class="columns">
        <Card title="Details">
          <Facts
            items={[
              ["ID", <code key="id">{network.Id}</code>],
              ["Driver", network.Driver],
              ["Subnets", subnets(network) && <code>{subnets(network)}</code>],
              ["Created", <Ago key="created" time={network.Created} />],
            ]}
          />
        </Card>
        <Card title="Labels">
          <LabelList labels={network.Labels} />
        </Card>
      </div>
      <Card title="Services" flush>
        <Await loaded={services} what="the services">
          {(all) => {
            const own = members(network, all);
            return own.length > 0 ? (
              <ServiceTable services={own} />
            ) : (
              <Empty icon="service" title="No service is on this network" />
            );
          }}
        </Await>
      </Card>
      <ContainersCard of={(it) => it.Networks.includes(network.Name)} />
    </>
  );
}
