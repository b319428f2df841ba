"""Uses TLS handshakes to check which certificates a node serves and accepts on its peer port."""

import hashlib
import socket
import ssl

#: The server name in every node's certificate.
SERVER_NAME = "ringkv-node"
#: The HTTP/2 client connection preface, followed by an empty SETTINGS frame.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0"
SECONDS = 5


def fingerprint(der):
    return hashlib.sha256(der).hexdigest()


def fingerprints(pem):
    """Returns the fingerprint of each certificate in a PEM bundle."""
    end = "-----END CERTIFICATE-----"
    return [fingerprint(ssl.PEM_cert_to_DER_cert(part.strip() + end)) for part in pem.split(end)[:-1]]


def served_fingerprint(address):
    """Returns the fingerprint of the certificate that the node at `address` serves."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with _connect(address, context) as stream:
        return fingerprint(stream.getpeercert(binary_form=True))


def accepts(address, cert, key):
    """Returns whether a node accepts the client certificate in the files `cert` and `key`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(cert, key)
    try:
        with _connect(address, context) as stream:
            stream.sendall(PREFACE)
            # In TLS 1.3, a client learns of a rejection only after its handshake has completed.
            return bool(stream.recv(1))
    except ssl.SSLError:
        return False
    except ConnectionError:
        return False


def _connect(address, context):
    context.set_alpn_protocols(["h2"])
    host, port = address.rsplit(":", 1)
    return context.wrap_socket(socket.create_connection((host, int(port)), SECONDS), server_hostname=SERVER_NAME)
