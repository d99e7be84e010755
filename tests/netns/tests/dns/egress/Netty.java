import io.netty.channel.nio.NioEventLoopGroup;
import io.netty.channel.socket.nio.NioDatagramChannel;
import io.netty.resolver.ResolvedAddressTypes;
import io.netty.resolver.dns.DnsNameResolverBuilder;
import java.net.InetSocketAddress;
import java.net.Socket;

/** Looks each name up with one resolver of Netty, and connects to its port 443. */
class Netty {
    public static void main(String[] names) throws Exception {
        var group = new NioEventLoopGroup(1);
        var builder = new DnsNameResolverBuilder(group.next())
            .channelType(NioDatagramChannel.class)
            .resolvedAddressTypes(ResolvedAddressTypes.IPV4_ONLY);
        try (var resolver = builder.build()) {
            for (String name : names) {
                try (var socket = new Socket()) {
                    socket.connect(new InetSocketAddress(resolver.resolve(name).get(), 443), 10_000);
                }
            }
        } finally {
            group.shutdownGracefully();
        }
    }
}
