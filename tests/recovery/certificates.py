"""Certificates for an etcd that kubeadm has not set up."""

from machines import on

NEW = "openssl req -x509 -newkey rsa:2048 -nodes -days 365"


def issue(node, addresses):
    """Fills /shared/issued: ca.pem, and NAME.pem for a server or client at each name's address; each with its -key.pem."""
    on(node, f"mkdir /shared/issued; cd /shared/issued; {NEW} -subj /CN=etcd-ca -keyout ca-key.pem -out ca.pem")
    for name, address in addresses.items():
        on(node, f"""cd /shared/issued
            {NEW} -subj /CN={name} -keyout {name}-key.pem -out {name}.pem -CA ca.pem -CAkey ca-key.pem \
              -addext basicConstraints=CA:false -addext extendedKeyUsage=serverAuth,clientAuth \
              -addext subjectAltName=DNS:localhost,IP:127.0.0.1,IP:{address}""")
