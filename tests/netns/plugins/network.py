"""A network and IPAM plugin for Docker's protocols, which records its calls.

A network is a Linux bridge, and an endpoint is a veth pair. With the scope `global` the bridges of all hosts are
joined by VXLAN. The addresses are only in memory, so the plugin asks for a replay of its requests.
"""

import argparse
import json
import subprocess
import zlib
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_interface, ip_network
from pathlib import Path

import docker_plugin_api.IpamDriverEntities as ipam
import docker_plugin_api.NetworkDriverEntities as driver
import docker_plugin_api.Plugin as plugin
import flask
from werkzeug.serving import make_server

Json = dict[str, object]


@dataclass
class Pool:
    subnet: IPv4Network | IPv6Network
    range: IPv4Network | IPv6Network
    taken: set[IPv4Address | IPv6Address] = field(default_factory=set)


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("socket", help="the unix socket to listen at")
parser.add_argument("calls", type=Path, help="the file that gets a line of JSON for each call")
parser.add_argument("--scope", choices=["local", "global"], default="local")
parser.add_argument("--uplink", help="the interface that carries VXLAN")
arguments = parser.parse_args()

routes = plugin.Blueprint("drivers", __name__)
pools: dict[str, Pool] = {}
# The gateways and routes in the reply to `Join`, by network.
routing: dict[str, Json] = {}


def body() -> dict:
    return flask.request.get_json(force=True, silent=True) or {}


def record() -> None:
    with arguments.calls.open("a") as calls:
        print(json.dumps({"method": flask.request.path[1:], "body": body()}), file=calls)


def ip(line: str) -> None:
    done = subprocess.run(["ip", *line.split()], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise plugin.InputValidationException(f"ip {line}: {done.stderr}")


@routes.route("/NetworkDriver.GetCapabilities", methods=["POST"])
def driver_capabilities() -> Json:
    return {"Scope": arguments.scope}


@routes.route("/NetworkDriver.AllocateNetwork", methods=["POST"])
def allocate_network() -> Json:
    vni = 2 + zlib.crc32(body()["NetworkID"].encode()) % 1_000_000
    return {"Options": {**(body()["Options"] or {}), "vni": str(vni)}}


@routes.route("/NetworkDriver.CreateNetwork", methods=["POST"])
def create_network() -> Json:
    network = driver.NetworkCreateEntity(**body())
    options = network.Options.get("com.docker.network.generic") or {}
    name = network.NetworkID[:12]
    ip(f"link add br{name} up type bridge")
    if arguments.uplink:
        vxlan = f"id {options.get('vni', 1)} group 239.1.1.1 dev {arguments.uplink} dstport 4799"
        ip(f"link add vx{name} up master br{name} type vxlan {vxlan}")
    routing[network.NetworkID] = {}
    if not network.Options.get("com.docker.network.internal"):
        routing[network.NetworkID]["StaticRoutes"] = [{"Destination": "198.51.100.0/24", "RouteType": 1}]
    for member, subnets in [("Gateway", network.IPv4), ("GatewayIPv6", network.IPv6)]:
        for gateway in [ip_interface(subnet.Gateway) for subnet in subnets if subnet.Gateway]:
            if not arguments.uplink:
                ip(f"address add {gateway} dev br{name} {'nodad' if gateway.version == 6 else ''}")
            if options.get("gateway") != "no":
                routing[network.NetworkID][member] = str(gateway.ip)
    return {}


@routes.route("/NetworkDriver.DeleteNetwork", methods=["POST"])
def delete_network() -> Json:
    name = driver.NetworkDeleteEntity(**body()).NetworkID[:12]
    if arguments.uplink:
        ip(f"link delete vx{name}")
    ip(f"link delete br{name}")
    return {}


@routes.route("/NetworkDriver.CreateEndpoint", methods=["POST"])
def create_endpoint() -> Json:
    endpoint = driver.EndpointCreateEntity(**body())
    name, bridge = endpoint.EndpointID[:12], f"br{endpoint.NetworkID[:12]}"
    ip(f"link add vh{name} up master {bridge} type veth peer name vc{name}")
    # Under the IPAM driver `null`, a driver option stands in for DHCP.
    return {"Interface": {"Address": endpoint.Options.get("address", "")}}


@routes.route("/NetworkDriver.Join", methods=["POST"])
def join() -> Json:
    endpoint = driver.JoinEntity(**body())
    return {
        "InterfaceName": {"SrcName": f"vc{endpoint.EndpointID[:12]}", "DstPrefix": "net"},
        **routing.get(endpoint.NetworkID, {}),
    }


@routes.route("/NetworkDriver.DeleteEndpoint", methods=["POST"])
def delete_endpoint() -> Json:
    # By the container's end, which the engine has to give back.
    ip(f"link delete vc{driver.EndpointDeleteEntity(**body()).EndpointID[:12]}")
    return {}


def accept() -> Json:
    return {}


@routes.route("/IpamDriver.GetCapabilities", methods=["POST"])
def ipam_capabilities() -> Json:
    return {"RequiresMACAddress": True, "RequiresRequestReplay": True}


@routes.route("/IpamDriver.GetDefaultAddressSpaces", methods=["POST"])
def address_spaces() -> Json:
    return {"LocalDefaultAddressSpace": "local", "GlobalDefaultAddressSpace": "global"}


@routes.route("/IpamDriver.RequestPool", methods=["POST"])
def request_pool() -> Json:
    request = ipam.RequestPoolEntity(**body())
    own = (f"fd66:{number}::/64" if request.V6 else f"10.66.{number}.0/24" for number in range(256))
    subnet = request.Pool or next(it for it in own if f"{request.AddressSpace}/{it}" not in pools)
    name = f"{request.AddressSpace}/{subnet}"
    pools.setdefault(name, Pool(ip_network(subnet), ip_network(request.SubPool or subnet)))
    return {"PoolID": name, "Pool": subnet}


@routes.route("/IpamDriver.ReleasePool", methods=["POST"])
def release_pool() -> Json:
    pools.pop(ipam.ReleasePoolEntity(**body()).PoolID, None)
    return {}


@routes.route("/IpamDriver.RequestAddress", methods=["POST"])
def request_address() -> Json:
    request = ipam.RequestAddressEntity(**body())
    if request.PoolID not in pools:
        return {"Error": f"there is no pool {request.PoolID}"}
    pool = pools[request.PoolID]
    candidates = [ip_address(request.Address)] if request.Address else pool.range.hosts()
    address = next((it for it in candidates if it not in pool.taken), None)
    if address is None:
        return {"Error": "the address is taken"}
    pool.taken.add(address)
    return {"Address": f"{address}/{pool.subnet.prefixlen}"}


@routes.route("/IpamDriver.ReleaseAddress", methods=["POST"])
def release_address() -> Json:
    request = ipam.ReleaseAddressEntity(**body())
    if request.PoolID in pools:
        pools[request.PoolID].taken.discard(ip_address(request.Address))
    return {}


def main() -> None:
    plugin.functions.extend(["NetworkDriver", "IpamDriver"])
    routes.before_request(record)
    for method in [
        "DiscoverNew",
        "DiscoverDelete",
        "EndpointOperInfo",
        "FreeNetwork",
        "Leave",
        "ProgramExternalConnectivity",
        "RevokeExternalConnectivity",
    ]:
        routes.add_url_rule(f"/NetworkDriver.{method}", method, accept, methods=["POST"])
    application = flask.Flask(__name__)
    application.register_blueprint(plugin.app)
    application.register_blueprint(routes)
    # One request at a time, so nothing needs a lock.
    make_server(f"unix://{arguments.socket}", 0, application).serve_forever()


if __name__ == "__main__":
    main()
