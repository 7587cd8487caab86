"""A site's certificate authority, made with openssl: an RSA root and an issuing authority."""

from __future__ import annotations

import subprocess
from pathlib import Path

AUTHORITY = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign,cRLSign"


def openssl(*arguments: object) -> None:
    """Run openssl, and fail with its error output if it does not succeed."""
    done = subprocess.run(["openssl", *map(str, arguments)], capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()


class Site:
    """A site's authorities: clients trust only ``root``, and ``issuer`` signs the requests."""

    def __init__(self, path: Path) -> None:
        path.mkdir(parents=True, exist_ok=True)
        self.path, self.root, self.issuer = path, path / "root.crt", path / "issuer.crt"
        self.count = 0
        for name, title in (("root", "Racine"), ("issuer", "Serveurs")):
            stem, subject = path / name, f"/C=FR/O=CHU Exemple/CN={title}"
            new = ("-new", "-newkey", "rsa:2048", "-nodes", "-keyout", f"{stem}.key")
            openssl("req", *new, "-subj", subject, "-out", f"{stem}.csr")
        (path / "ca.ext").write_text(AUTHORITY)
        lasting = ("x509", "-req", "-days", 3650, "-extfile", path / "ca.ext", "-in")
        openssl(*lasting, path / "root.csr", "-key", path / "root.key", "-out", self.root)
        by = ("-CA", self.root, "-CAkey", path / "root.key")
        openssl(*lasting, path / "issuer.csr", *by, "-out", self.issuer)

    def sign(
        self, request: Path, *options: object, extensions: str = "", by: str = "issuer"
    ) -> Path:
        """Sign a request, adding the given `openssl x509` options and extensions."""
        self.count += 1
        out = self.path / f"{self.count}-{request.stem}.crt"
        (self.path / "more.ext").write_text(f"subjectKeyIdentifier=hash\n{extensions}")
        signer = ("-CA", self.path / f"{by}.crt", "-CAkey", self.path / f"{by}.key")
        copied = ("-copy_extensions", "copy", "-extfile", self.path / "more.ext")
        openssl(
            "x509", "-req", "-in", request, *signer, *copied, "-days", 365, *options, "-out", out
        )
        return out

    def answer(
        self, requests: Path, *options: object, extensions: str = "", by: str = "issuer"
    ) -> list[Path]:
        """Sign every request in a folder, and return the certificates with their chain."""
        asked = sorted(requests.glob("*.csr"))
        signed = [self.sign(one, *options, extensions=extensions, by=by) for one in asked]
        return [self.root, *signed, self.issuer]

    def pkcs7(self, certificates: list[Path], form: str = "DER") -> Path:
        """Write the certificates to one PKCS #7 file, and return its path."""
        out = self.path / f"answer-{form}.p7b"
        files = (word for one in certificates for word in ("-certfile", one))
        openssl("crl2pkcs7", "-nocrl", *files, "-outform", form, "-out", out)
        return out

    def other_server(self, subject: str, names: str) -> tuple[Path, Path]:
        """Return the certificate and the key of another machine of the site."""
        key, request = self.path / f"other-{self.count}.key", self.path / "other.csr"
        new = ("-new", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
        openssl("req", *new, "-keyout", key, "-subj", subject, "-out", request)
        usages = "extendedKeyUsage=serverAuth,clientAuth"
        return self.sign(request, extensions=f"subjectAltName={names}\n{usages}"), key
