import java.io.*;
import java.net.*;
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.security.*;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.*;
import java.util.*;
import javax.crypto.spec.PBEParameterSpec;
import javax.net.ssl.*;

/**
 * Java's part of the comparison in java.rs. It answers each line of its input with one line, about the files key.der, chain.pem and
 * trusted.pem in its directory. Trust is set up as in Kafka's DefaultSslEngineFactory.
 */
public class Reference {
    static final char[] STORE_PASSWORD = "store-secret".toCharArray(), KEY_PASSWORD = "key-secret".toCharArray();

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            String argument = words.length > 1 ? words[1] : null;
            switch (words[0]) {
                case "client", "server" -> System.out.println(verdict(words[0].equals("client"), argument));
                case "path" -> System.out.println(pathVerdict());
                case "entries" -> System.out.println(entries(argument));
                case "connect" -> connect(Integer.parseInt(argument), words[2]);
                case "listen" -> listen();
                case "stores" -> System.out.println(String.join(" ", stores()));
                case "generate" -> generate(argument);
                default -> throw new IllegalArgumentException(line);
            }
        }
    }

    static X509Certificate[] certificates(String file) throws Exception {
        try (var in = new FileInputStream(file)) {
            return CertificateFactory.getInstance("X.509").generateCertificates(in).toArray(new X509Certificate[0]);
        }
    }

    /** Presents its chain whatever the peer asks for, so that the verdict is the peer's. */
    static class Presenter extends X509ExtendedKeyManager {
        final X509Certificate[] chain = certificates("chain.pem");
        final PrivateKey key = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm())
            .generatePrivate(new PKCS8EncodedKeySpec(Files.readAllBytes(Path.of("key.der"))));

        Presenter() throws Exception {}

        String alias(String... types) { return List.of(types).contains(key.getAlgorithm()) ? "key" : null; }
        public String chooseEngineClientAlias(String[] types, Principal[] issuers, SSLEngine engine) { return alias(types); }
        public String chooseEngineServerAlias(String type, Principal[] issuers, SSLEngine engine) { return alias(type); }
        public String chooseClientAlias(String[] types, Principal[] issuers, Socket socket) { return alias(types); }
        public String chooseServerAlias(String type, Principal[] issuers, Socket socket) { return alias(type); }
        public String[] getClientAliases(String type, Principal[] issuers) { return null; }
        public String[] getServerAliases(String type, Principal[] issuers) { return null; }
        public X509Certificate[] getCertificateChain(String alias) { return chain; }
        public PrivateKey getPrivateKey(String alias) { return key; }
    }

    static KeyStore storeOf(X509Certificate... trusted) throws Exception {
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        for (int index = 0; index < trusted.length; index++) store.setCertificateEntry("trusted" + index, trusted[index]);
        return store;
    }

    static TrustManager[] trustManagers(KeyStore store) throws Exception {
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        return trust.getTrustManagers();
    }

    static SSLContext context(Presenter presenter, X509Certificate... trusted) throws Exception {
        var context = SSLContext.getInstance("TLSv1.3");
        context.init(new KeyManager[] {presenter}, trustManagers(storeOf(trusted)), null);
        return context;
    }

    /** The certificate of a server whose client is under test: the first chain that is presented, which is an ordinary one. */
    static Presenter ordinary;

    static String verdict(boolean isClient, String host) {
        try {
            var presenter = new Presenter();
            if (ordinary == null) ordinary = presenter;
            var presenting = context(presenter, ordinary.chain[0]);
            var verifying = context(ordinary, certificates("trusted.pem"));
            var client = (isClient ? presenting : verifying).createSSLEngine(host, 9093);
            var server = (isClient ? verifying : presenting).createSSLEngine();
            client.setUseClientMode(true);
            server.setUseClientMode(false);
            server.setNeedClientAuth(isClient);
            var parameters = client.getSSLParameters();
            parameters.setEndpointIdentificationAlgorithm(host == null ? null : "https");
            client.setSSLParameters(parameters);
            shakeHands(client, server);
            return "accepted";
        } catch (Exception refusal) {
            return refusal.toString().replace('\n', ' ');
        }
    }

    /** The verdict of the trust manager alone. */
    static String pathVerdict() {
        try {
            ((X509TrustManager) trustManagers(storeOf(certificates("trusted.pem")))[0])
                .checkClientTrusted(certificates("chain.pem"), "EC");
            return "accepted";
        } catch (Exception refusal) {
            return refusal.toString().replace('\n', ' ');
        }
    }

    /** How many keys a PKCS12 file has as a key store, and how many certificates it trusts as a trust store. */
    static String entries(String name) throws Exception {
        var store = KeyStore.getInstance(new File(name), STORE_PASSWORD);
        int keys = 0;
        for (String alias : Collections.list(store.aliases())) if (store.isKeyEntry(alias)) keys++;
        return keys + " " + ((X509TrustManager) trustManagers(store)[0]).getAcceptedIssuers().length;
    }

    static void shakeHands(SSLEngine... sides) throws Exception {
        ByteBuffer[] inboxes = {ByteBuffer.allocate(1 << 16), ByteBuffer.allocate(1 << 16)};
        var plain = ByteBuffer.allocate(1 << 16);
        for (var side : sides) side.beginHandshake();
        for (int step = 0, done = 0; done < 2; step++) {
            if (step > 200) throw new AssertionError("the handshake does not end");
            var side = sides[step % 2];
            var inbox = inboxes[step % 2];
            switch (side.getHandshakeStatus()) {
                case NEED_TASK -> side.getDelegatedTask().run();
                case NEED_WRAP -> side.wrap(ByteBuffer.allocate(0), inboxes[1 - step % 2]);
                case NEED_UNWRAP -> { side.unwrap(inbox.flip(), plain); inbox.compact(); }
                default -> { done++; continue; }
            }
            done = 0;
        }
        // It throws unless the handshake has succeeded.
        sides[0].getSession().getPeerCertificates();
    }

    /** Prints a port, and sends one byte to one client that has a trusted certificate. */
    static void listen() throws Exception {
        var sockets = context(new Presenter(), certificates("trusted.pem")).getServerSocketFactory();
        try (var listener = (SSLServerSocket) sockets.createServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
            listener.setNeedClientAuth(true);
            listener.setSoTimeout(60_000);
            System.out.println(listener.getLocalPort());
            try (var client = listener.accept()) {
                client.getOutputStream().write(1);
            }
        }
    }

    /** Prints a line, and sends one byte to a server that has a trusted certificate. */
    static void connect(int port, String version) throws Exception {
        var sockets = context(new Presenter(), certificates("trusted.pem")).getSocketFactory();
        try (var server = (SSLSocket) sockets.createSocket("127.0.0.1", port)) {
            server.setEnabledProtocols(new String[] {version});
            server.setSoTimeout(60_000);
            System.out.println("connected");
            server.getOutputStream().write(1);
            // Closing with unread input would reset the connection.
            server.getInputStream().read();
        }
    }

    static List<String> stores() throws Exception {
        var names = new ArrayList<>(List.of(
            store("a.jks", "JKS", null), store("a.jceks", "JCEKS", null), store("a.p12", "PKCS12", null)));
        System.setProperty("keystore.pkcs12.macIterationCount", "3");
        System.setProperty("keystore.pkcs12.certPbeIterationCount", "3");
        var schemes = new ArrayList<>(List.of("MD5AndDES", "SHA1AndDESede", "SHA1AndRC2_40", "SHA1AndRC2_128", "SHA1AndRC4_40",
            "SHA1AndRC4_128"));
        for (String hash : List.of("SHA1", "SHA224", "SHA256", "SHA384", "SHA512")) {
            schemes.addAll(List.of("Hmac" + hash + "AndAES_128", "Hmac" + hash + "AndAES_256"));
        }
        var macs = List.of("SHA1", "SHA224", "SHA256", "SHA384", "SHA512", "SHA512/224", "SHA512/256");
        for (String scheme : schemes) {
            System.setProperty("keystore.pkcs12.certProtectionAlgorithm", "PBEWith" + scheme);
            System.setProperty("keystore.pkcs12.macAlgorithm", "HmacPBE" + macs.get(names.size() % macs.size()));
            names.add(store(scheme + ".p12", "PKCS12", "PBEWith" + scheme));
        }
        System.setProperty("keystore.pkcs12.certProtectionAlgorithm", "NONE");
        names.add(store("open.p12", "PKCS12", null));
        return names;
    }

    static String store(String name, String type, String scheme) throws Exception {
        var store = KeyStore.getInstance(type);
        store.load(null, null);
        var presenter = new Presenter();
        var protection = scheme == null ? new KeyStore.PasswordProtection(KEY_PASSWORD)
            : new KeyStore.PasswordProtection(KEY_PASSWORD, scheme, new PBEParameterSpec("saltsalt".getBytes(), 3));
        store.setEntry("key", new KeyStore.PrivateKeyEntry(presenter.key, presenter.chain), protection);
        store.setCertificateEntry("trusted", certificates("trusted.pem")[0]);
        try (var out = new FileOutputStream(name)) {
            store.store(out, STORE_PASSWORD);
        }
        return name;
    }

    static void generate(String curve) throws Exception {
        var generator = KeyPairGenerator.getInstance("EC");
        generator.initialize(new ECGenParameterSpec(curve));
        var pair = generator.generateKeyPair();
        Files.write(Path.of("key.der"), pair.getPrivate().getEncoded());
        Files.write(Path.of("public.der"), pair.getPublic().getEncoded());
        System.out.println("generated");
    }
}
